// Generated from pipeline/proofs/rights.py by `./lucid page`.
export type Right = "keyboard" | "mouse" | "paste" | "copy" | "upload" | "download" | "sound"
