// How every page shows the state and the labels of a device. The platform derives both.

import { badge, h } from "./parts.js";

/** @type {Record<string, string>} */
const LOOKS = { good: "fine", bad: "trouble", stale: "warning", disconnected: "trouble" };

/**
 * @param {string} state
 * @param {string} [reason] shown as a tooltip
 */
export function stateBadge(state, reason = "") {
  const element = badge(LOOKS[state] ?? "trouble", state);
  if (reason) element.setAttribute("title", reason);
  return element;
}

/**
 * Each label links to the devices that have it.
 * @param {Record<string, string>} [labels]
 */
export function labelList(labels = {}) {
  return Object.entries(labels).map(([name, value]) => {
    const href = `#/devices?${new URLSearchParams({ labels: `${name}=${value}` })}`;
    return h("a", { class: "device-label", href }, `${name} `, h("b", {}, value));
  });
}
