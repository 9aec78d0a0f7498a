/** Format seconds as 1:02:03 or 0:09. */
function clock(seconds) {
  const [hours, minute, second] = [seconds / 3600, (seconds / 60) % 60, seconds % 60].map(Math.floor)
  const padded = (number) => String(number).padStart(2, "0")
  return hours ? `${hours}:${padded(minute)}:${padded(second)}` : `${minute}:${padded(second)}`
}
