// What this browser remembers for its user. It may be set to store nothing, or its store may be full.

const unstored = new Map();

/** The answer that was given last, else `otherwise`. */
export function remembered(name, otherwise = false) {
  let word = null;
  try {
    word = localStorage.getItem(name);
  } catch { /* nothing was stored */ }
  return unstored.get(name) ?? (word === null ? otherwise : word === "yes");
}

export function remember(name, value) {
  try {
    localStorage.setItem(name, value ? "yes" : "no");
  } catch {
    unstored.set(name, value); // until the page is loaded again
  }
}
