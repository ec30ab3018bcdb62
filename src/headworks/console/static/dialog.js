// The frame of every dialog. `act.js` builds on it for those that change something.

import { Fault, known, on } from "./connection.js";
import { errorTitle, h } from "./parts.js";

/** @typedef {{ label: string, run: () => Promise<unknown> | unknown }} Submit */

/** @type {Set<Dialog>} */
const dialogs = new Set();
const userName = () => /** @type {{ name: string } | null} */ (known.me)?.name;

/**
 * The message and the hint of an error, as one text.
 * @param {Error & { hint?: string }} fault
 */
export const faultText = ({ message, hint }) => `${errorTitle(message)}${hint ? ` (${hint})` : ""}`;

/** A modal form. It closes once `submit.run` has succeeded, and otherwise keeps its input and shows the error. */
export class Dialog {
  #isReady = true;
  #isBusy = false;
  #isConcluded = false;

  /**
   * @param {string} title
   * @param {unknown} body
   * @param {Submit | null} [submit]
   * @param {string} [heading]
   */
  constructor(title, body, submit = null, heading = title) {
    this.owner = userName();
    this.problem = h("p", { class: "bad", role: "alert", hidden: true });
    this.button = submit && h("button", { class: "first" }, submit.label);
    this.cancel = h("button", { type: "button", onclick: () => this.close() }, submit ? "Cancel" : "Close");
    const onsubmit = (/** @type {SubmitEvent} */ event) => {
      event.preventDefault();
      if (submit) this.#submit(submit);
    };
    const tools = h("div", { class: "tools end" }, this.cancel, this.button);
    /** @type {HTMLFormElement} */
    this.form = h("form", { onsubmit }, h("h2", {}, heading), body, this.problem, tools);
    /** @type {HTMLDialogElement} */
    this.element = h("dialog", { "aria-label": title, onclose: () => this.close() }, this.form);
    dialogs.add(this);
    this.show();
  }

  /** Also true while an ended login hides it. */
  get isOpen() {
    return dialogs.has(this);
  }

  show() {
    if (this.element.isConnected) return;
    document.body.append(this.element);
    this.element.showModal();
  }

  hide() {
    this.element.remove();
    this.element.open = false;
  }

  close() {
    dialogs.delete(this);
    this.element.close();
    this.element.remove();
  }

  /** @param {boolean} isReady whether the input may be submitted */
  setReady(isReady) {
    this.#isReady = isReady;
    if (this.button) this.button.disabled = !isReady;
  }

  /** @param {string} text */
  showProblem(text) {
    Object.assign(this.problem, { hidden: !text, textContent: text });
  }

  /**
   * Replace the form with a result, which stays until the user closes it.
   * @param {string} heading
   * @param {unknown} body
   */
  conclude(heading, body) {
    this.#isConcluded = true;
    this.cancel.textContent = "Close";
    this.cancel.remove(); // `h` replaces a connected element with a stand-in
    const result = h("div", { class: "fields", role: "status" }, h("h2", {}, heading), body);
    this.form.replaceChildren(result, h("div", { class: "tools" }, this.cancel)); // not under a second tap
    this.cancel.focus();
  }

  /** @param {Submit} submit */
  async #submit({ run }) {
    if (this.#isBusy || !this.#isReady) return;
    this.#setBusy(true);
    this.showProblem("");
    try {
      await run();
      if (!this.#isConcluded) this.close();
    } catch (fault) {
      if (!(fault instanceof Fault)) throw fault;
      this.showProblem(faultText(fault));
    } finally {
      this.#setBusy(false);
    }
  }

  /**
   * A disabled button would lose the keyboard's focus, so it is only marked.
   * @param {boolean} isBusy
   */
  #setBusy(isBusy) {
    this.#isBusy = isBusy;
    this.button.ariaDisabled = isBusy ? "true" : null;
    this.element.ariaBusy = isBusy ? "true" : null;
  }
}

addEventListener("hashchange", () => {
  for (const dialog of dialogs) dialog.close();
});

// An ended login hides the dialogs. Only the same person gets them back, with their input.
on("state", () => {
  for (const dialog of dialogs) {
    if (!known.me) dialog.hide();
    else if (dialog.owner === userName()) dialog.show();
    else dialog.close();
  }
});
