// Runs first, and is bundled separately. It opens a link's WebSocket while the rest of the page is still arriving.
// Nothing is sent on it before the decoder has been checked, so the link is not used up.
if (location.protocol === "http:" && location.pathname === "/")
  Object.assign(window, { earlySocket: new WebSocket(`ws://${location.host}/desk`) })
