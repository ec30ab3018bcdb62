// User preferences in local storage, which may be disabled or full.

const unstored = new Map();

/** The stored value, or `otherwise`. */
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
    unstored.set(name, value); // lasts until the page is reloaded
  }
}
