// The messages of node/sharing/protocol.py. On the WebSocket, each is one letter followed by its content.

import type { Right } from "./right-names.ts"

export type { Right }
export type Feature =
  "delivery" | "chat" | "resize" | "folders" | "point" | "resume" | "circuits" | "sequence" | "application"

export const Kind = {
  again: "G",
  applied: "a",
  ask: "A",
  chat: "c",
  circuit: "m",
  consent: "C",
  copied: "X",
  delivery: "v",
  device: "D",
  frame: "F",
  hello: "H",
  image: "x",
  input: "I",
  link: "K",
  list: "l",
  monitors: "M",
  no: "N",
  options: "O",
  paste: "P",
  point: "p",
  receipt: "V",
  resize: "Z",
  rights: "R",
  segment: "E",
  shown: "S",
  sound: "s",
  terms: "T",
  transfer: "b",
  welcome: "W",
} as const
export type Kind = (typeof Kind)[keyof typeof Kind]

/** The last connection that delivered any input, and its number of input messages. */
export interface ReceivedInput {
  since: number
  count: number
}

/** A desktop of release 7bd35fb sends neither keys nor features. */
export interface Welcome {
  watches: boolean
  network: string
  received?: ReceivedInput
  owner?: string
  session?: string
  guest?: string
  features?: Feature[]
  /** The desktop's directory for uploads and downloads. */
  transfers?: string
  waiting?: boolean
}

export interface Rights {
  allowed: Right[]
  possible?: Right[]
  /** Why a right that the policy allows is not possible on this desktop. */
  refused?: Partial<Record<Right, string>>
  asked?: Right[]
  guests: number
  since: number
  ms?: number
  /** The number of open circuits, if there are several. */
  circuits?: number
  missing?: string
  suspended?: string
  paused?: boolean
  /** Whether the owner has yet to admit the guest. */
  waiting?: boolean
  /** Whether a dialog has stayed unanswered for too long. The desktop then ends the connection. */
  expired?: boolean
  owner_active?: boolean
  copies?: number
  lost_keys?: { total: number; reason: string }
}

export interface Area {
  x: number
  y: number
  width: number
  height: number
}

export interface Monitor extends Area {
  name: string
}

/** A pointer position, a button, wheel steps, a key stroke or text. Modifiers are letters out of `casm`. */
export type InputAction =
  | ["m", x: number, y: number]
  | ["b", button: number, isDown: boolean, modifiers: string]
  | ["w", down: number, right: number]
  | ["k", key: string, modifiers: string]
  | ["t", text: string]
  /** Text for the desktop's clipboard. */
  | ["p", text: string, hasMore?: true]
  /** Whether an upload has filled the desktop's clipboard. False stands for any input that could not be completed. */
  | ["u", isDone: boolean]

/** Entry `n` of an epoch: what the guest did at the viewer's time `at`, while looking at the frame `seen`. */
export interface InputEntry {
  stream: string
  epoch: number
  n: number
  at: number
  seen: number
  do: InputAction[]
}

/** The first input message of a connection only names the stream. */
export type InputMessage = InputEntry | { stream: string }

/** The number of entries that the desktop has applied. */
export interface Applied {
  stream: string
  epoch: number
  applied: number
  copies?: number
  /** Why the epoch is closed, and how many events of the next entry were applied. */
  lost?: string
  partial?: number
}
