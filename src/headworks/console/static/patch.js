// Redraws a page by patching only the differences into the DOM, which preserves focus, scroll positions, selections and input.
// Elements with the same `data-key` are matched regardless of position. An element that is already in the DOM is skipped with its
// subtree, since it updates itself (`view.keep`). A DOM element may be older than its listener, so listeners must use
// `event.currentTarget` instead of a captured element.

const keyOf = (node) => node.getAttribute?.("data-key"); // `dataset` is slow

/** Mark an element, or those in an object, as self-updating, so that patching never replaces it. */
export function keep(thing) {
  for (const element of thing instanceof Element ? [thing] : Object.values(thing ?? {})) if (element instanceof Element) element.kept = true;
  return thing;
}

/** A placeholder for a live element inside a new tree. Moving the element there would lose its focus and scroll position. */
export function standIn(child) {
  if (!(child instanceof Element) || !child.isConnected) return child;
  const place = document.createElement("template");
  place.dataset.live = "";
  place.live = child;
  return place;
}

/** Replace the placeholders in a new element with the live ones. */
function settled(node) {
  for (const place of node.querySelectorAll?.("[data-live]") ?? []) place.replaceWith(place.live);
  return node;
}

export function patch(parent, drawn) {
  const nodes = drawn.map((node) => node.live ?? node);
  const keyed = new Map();
  for (const child of parent.children) if (keyOf(child)) keyed.set(keyOf(child), child);
  const wanted = new Set(nodes);
  let at = parent.firstChild;
  for (const node of nodes) {
    while (at && wanted.has(at) && at !== node) at = at.nextSibling; // it occurs later
    if (node === at) { at = at.nextSibling; continue; }
    if (node.parentNode === parent) { move(node, at); continue; }
    const key = keyOf(node);
    const old = node.kept ? null : key ? keyed.get(key) : at && !keyOf(at) && !at.kept && !wanted.has(at) && at.nodeName === node.nodeName ? at : null;
    if (!old || old.nodeName !== node.nodeName) { parent.insertBefore(settled(node), at); continue; }
    if (old === at) at = at.nextSibling;
    else move(old, at);
    keyed.delete(key);
    update(old, node);
    wanted.add(old);
    wanted.delete(node);
  }
  for (const child of [...parent.childNodes]) if (!wanted.has(child) && !nodes.includes(child)) child.remove();
}

/** Reorders a node among its siblings. Browsers drop the focus of a moved node, so this restores it. */
function move(node, before) {
  const focused = document.activeElement;
  node.parentNode.insertBefore(node, before);
  if (node.contains(focused)) focused.focus({ preventScroll: true });
}

function update(old, node) {
  if (node.nodeType !== Node.ELEMENT_NODE) {
    if (old.nodeValue !== node.nodeValue) old.nodeValue = node.nodeValue;
    return;
  }
  for (const name of old.getAttributeNames()) if (!node.hasAttribute(name) && !isOwn(name)) old.removeAttribute(name);
  for (const name of node.getAttributeNames()) {
    const value = node.getAttribute(name);
    if (old.getAttribute(name) !== value && !isOwn(name)) old.setAttribute(name, value);
  }
  if (node.getAttribute("style") !== old.getAttribute("style")) old.style.cssText = node.style.cssText;
  const before = old.handlers;
  old.handlers = node.handlers;
  for (const kind in node.handlers) if (!before?.[kind]) old.addEventListener(kind, dispatch);
  if (old.nodeName === "INPUT") {
    if (old !== document.activeElement && node.type !== "search") old.value = node.value;
    old.checked = node.checked;
    return;
  }
  if (!old.tells) patch(old, [...node.childNodes]); // keep a button's brief feedback
}

/** Attributes that are not copied: the user controls `open`, and the Content Security Policy forbids setting `style`. */
const isOwn = (name) => name === "open" || name === "style";

/** Calls an element's current listener, which each redraw replaces. */
export function dispatch(event) {
  this.handlers?.[event.type]?.call(this, event);
}
