// Generated from pipeline/proofs/rights.py by `./lucid page`.
export const RIGHTS = ["keyboard", "mouse", "paste", "copy", "upload", "download", "sound"]
export const ACTIONS = {
  keyboard: ["use the keyboard", "die Tastatur benutzen"],
  mouse: ["use the mouse", "die Maus benutzen"],
  paste: ["paste onto the desktop", "auf dem Desktop einfügen"],
  copy: ["copy from the desktop", "vom Desktop kopieren"],
  upload: ["upload files", "Dateien hochladen"],
  download: ["download files", "Dateien herunterladen"],
  sound: ["hear audio", "den Ton hören"],
}
