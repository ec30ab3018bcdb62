// Notices: the progress and the results of actions whose dialog has closed.

import { Fault, known, on } from "./connection.js";
import { faultText } from "./dialog.js";
import { h, say } from "./parts.js";

const DONE_MS = 8000;
const WORDS = { busy: "working", good: "done", bad: "failed" };

/** @typedef {keyof typeof WORDS} Kind */

/** @type {Map<string, Notice>} by the command of a button: its latest notice that is still open */
const byCommand = new Map();
/** @type {Set<Notice>} */
const notices = new Set();

/**
 * The attributes that show the state of a button's last action.
 * @param {string} command
 */
export function resultOn(command) {
  const kind = byCommand.get(command)?.kind;
  return { "data-kind": kind, "data-result": kind && WORDS[kind] };
}

/** @param {string} command */
function markButtons(command) {
  for (const button of document.querySelectorAll("button[data-action]")) {
    if (button.getAttribute("data-action") !== command) continue;
    for (const [name, value] of Object.entries(resultOn(command))) {
      if (value) button.setAttribute(name, value);
      else button.removeAttribute(name);
    }
  }
}

export class Notice {
  /** @type {Kind} */
  kind = "busy";

  /** @param {string} [command] that of the button which shows the state too */
  constructor(command = "") {
    this.command = command;
    this.element = h("div", { class: "notice" });
    if (!known.me) return; // nothing may appear after a login has ended
    document.getElementById("notices")?.append(this.element);
    notices.add(this);
    if (command) byCommand.set(command, this);
  }

  /**
   * Failures and notices with details stay until they are dismissed.
   * @param {Kind} kind
   * @param {string} text
   * @param {unknown} [more]
   */
  show(kind, text, more = "") {
    if (!notices.has(this)) return;
    this.kind = kind;
    this.element.className = `notice ${kind}`;
    const close = { type: "button", class: "quiet close", "aria-label": "Close", onclick: () => this.close() };
    const details = more ? h("div", { class: "more" }, more) : "";
    this.element.replaceChildren(h("strong", {}, text), details, h("button", close, "×"));
    say(text);
    markButtons(this.command);
    if (kind === "good" && typeof more === "string") setTimeout(() => this.close(), DONE_MS);
  }

  close() {
    this.element.remove();
    notices.delete(this);
    if (byCommand.get(this.command) === this) byCommand.delete(this.command);
    markButtons(this.command);
  }
}

/**
 * Show the progress and the outcome of work that changes nothing, such as an export.
 * @param {string} title
 * @param {() => Promise<string>} work resolves to the text for a success
 */
export async function report(title, work) {
  const notice = new Notice();
  notice.show("busy", `${title} …`);
  try {
    notice.show("good", await work());
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault;
    notice.show("bad", `${title}: failed`, faultText(fault));
  }
}

on("state", () => {
  if (known.me) return;
  for (const notice of notices) notice.close();
  say("");
});
