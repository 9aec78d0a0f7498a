// Types for the library and the browser features that have none.

declare module "tinyh264/es/TinyH264.js" {
  /** The h264bsd decoder. Pointers are offsets into `HEAPU8`, which is replaced whenever the memory grows. */
  export interface TinyH264 {
    HEAPU8: Uint8Array
    getValue(pointer: number, type: "i32"): number
    _malloc(bytes: number): number
    _free(pointer: number): void
    _h264bsdAlloc(): number
    _h264bsdInit(storage: number, noReordering: number): number
    _h264bsdDecode(storage: number, input: number, size: number, picture: number, width: number, height: number): number
    _h264bsdShutdown(storage: number): void
    _h264bsdFree(storage: number): void
  }
  export default function load(options: { wasmBinary: ArrayBuffer }): Promise<TinyH264>
}

interface FullscreenOptions {
  keyboardLock?: "browser" | "none"
}

interface Navigator {
  readonly keyboard?: { lock?(): Promise<void> }
}

interface Window {
  readonly ManagedMediaSource?: typeof MediaSource
}
