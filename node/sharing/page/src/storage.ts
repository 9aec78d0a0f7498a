// Values that survive a reload but not the tab. A browser that blocks storage forgets them at a reload.

const inMemory = new Map<string, string>()

export function recall(key: string): string | null {
  try {
    return sessionStorage.getItem(key) ?? inMemory.get(key) ?? null
  } catch {
    return inMemory.get(key) ?? null
  }
}

export function remember(key: string, value: string): void {
  try {
    sessionStorage.setItem(key, value)
  } catch {
    inMemory.set(key, value)
  }
}
