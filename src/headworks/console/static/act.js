// The only way in which the console changes anything: `button` opens `act`, which confirms, sends and reports.
//
// All attempts of one dialog carry the same request ID, so the platform acts once. They also carry the time at which
// the user saw the page, so the platform refuses if someone has changed the subject since. Both checks are in
// `system/api/events/`.

import { Fault, isLost, known, now, post } from "./connection.js";
import { Dialog, faultText } from "./dialog.js";
import { Notice, resultOn } from "./notices.js";
import { command, h } from "./parts.js";

const SETTLE_MS = 400; // so that a double click does not confirm the dialog
const RETRY_MS = 1000;
const ATTEMPTS_MAX = 30;
const RETRYING = "No response yet. The request is being repeated, and takes effect only once.";
const UNKNOWN = "It is not known whether this took effect.";
const REPEAT = "Confirm again to find out; it takes effect only once.";
const LOGIN_ENDED = "Your login has ended.";

/**
 * @typedef {object} Result
 * @property {string} text
 * @property {string} [more] a second line
 * @property {unknown} [details] elements that stay on screen until the user closes them
 * @property {boolean} [isFailure]
 *
 * @typedef {object} Attempt
 * @property {(path: string, body?: object) => Promise<any>} send posts a change
 * @property {string} id the request ID
 * @property {(text: string) => void} progress closes the dialog, because the platform continues in the background
 * @property {any} previewed the `value` of the preview on screen
 *
 * @typedef {object} Preview shows what will be affected. Nothing can be confirmed until it has loaded.
 * @property {() => any} [input] the part of the input that it depends on, as JSON data
 * @property {(input: any) => Promise<{ node: unknown, value?: any }>} load throws a Fault for unusable input
 *
 * @typedef {object} Action
 * @property {string} title such as `Restart web`
 * @property {string} label of the confirming button
 * @property {string} text the consequences
 * @property {unknown} [fields]
 * @property {Preview} [preview]
 * @property {string | (() => string)} [line] the equivalent command
 * @property {(attempt: Attempt) => Promise<string | Result>} run
 * @property {() => unknown} [done] called after each attempt, to reload the page's data
 *
 * @typedef {Error & { code: string, status: number, detail: any }} ApiFault
 */

let pressed = ""; // the command of the button that opens the next dialog
/** @type {Confirmation | null} */
let current = null;
/** The last action that an ended login has interrupted, for the login dialog. */
export const interrupted = { text: "" };

/** @param {string} role */
export const hasRole = (role) => Boolean(/** @type {{ roles: string[] } | null} */ (known.me)?.roles.includes(role));

/**
 * Why an action is disabled at the moment; empty if it is not.
 * @param {string} role
 */
function obstacle(role) {
  if (isLost()) return "The connection to the console is lost.";
  if (known.away) return "The platform is not responding.";
  if (hasRole(role)) return "";
  return hasRole("responder") ? `This needs the role ${role}.` : "You have read-only access.";
}

/** Update all action buttons after the connection or the login has changed. */
export function updateButtons() {
  for (const button of document.querySelectorAll("button")) {
    const { action, role = "", refused } = button.dataset;
    if (action === undefined) continue;
    const reason = obstacle(role) || refused;
    button.disabled = Boolean(reason);
    button.title = reason || action;
  }
}

/**
 * An action's button.
 * @param {unknown} label
 * @param {string} line the equivalent command, if there is one
 * @param {() => unknown} press
 * @param {{ needs?: string, refused?: string, [attribute: string]: unknown }} [options] the role that it `needs`, and
 *   the reason why it would be `refused`
 */
export function button(label, line, press, { needs = "operator", refused = "", ...attributes } = {}) {
  const reason = obstacle(needs) || refused;
  const data = { "data-action": line, "data-role": needs, "data-refused": refused || null, ...resultOn(line) };
  const onclick = () => {
    pressed = line;
    press();
  };
  const state = { title: reason || line || null, disabled: Boolean(reason) };
  return h("button", { type: "button", ...data, ...state, ...attributes, onclick }, label);
}

const newId = () =>
  `console-${Array.from(crypto.getRandomValues(new Uint8Array(8)), (byte) => byte.toString(16).padStart(2, "0")).join("")}`;

/**
 * Whether the platform's response is missing. A reverse proxy's own errors have no code.
 * @param {ApiFault} fault
 */
export const isUnanswered = ({ code, status }) => code === "no_answer" || (!code && status >= 500);

/**
 * @param {{ warning?: string, warnings?: string[], unreachable?: { node: string }[], unconfirmed?: { node: string }[] }} response
 */
function warningsIn({ warning, warnings = [], unreachable = [], unconfirmed = [] }) {
  const nodes = [...unreachable, ...unconfirmed].map(({ node }) => node);
  const missed = nodes.length > 0 && `Not applied on unreachable nodes: ${nodes.join(", ")}.`;
  return /** @type {string[]} */ ([warning, ...warnings, missed].filter(Boolean));
}

class Confirmation {
  id = newId();
  seenAt = known.stopped || now();
  command = pressed;
  /** Whether a request without a response may have taken effect. */
  isUncertain = false;
  isSettled = false;
  /** @type {string[]} */
  warnings = [];
  /** @type {Notice | null} */
  notice = null;
  /** @type {{ key: string, isLoaded?: boolean, value?: unknown } | null} */
  previewed = null;

  /** @param {Action} action */
  constructor(action) {
    const { title, label, text, fields, preview, line } = action;
    const { platform } = /** @type {any} */ (known.me);
    const place = known.nodes.length ? platform : `${platform} on ${/** @type {any} */ (known.me).host}`;
    this.action = action;
    this.previewArea = h("div", { role: "status" });
    this.lineArea = h("div", {});
    const update = () => {
      this.isSettled = true; // a double click enters nothing
      this.update();
    };
    const body = [
      fields && h("div", { class: "fields", oninput: update, onchange: update }, fields),
      preview && this.previewArea,
      h("p", { class: "soft" }, `${text} Platform: ${place}.`),
      line && this.lineArea,
    ];
    this.dialog = new Dialog(title, body, { label, run: () => this.attempt() }, `${title}?`);
    this.update();
    const inputs = /** @type {NodeListOf<HTMLElement>} */ (this.dialog.form.querySelectorAll("input, select"));
    const field = [...inputs].find((input) => input.checkVisibility());
    field?.focus();
    setTimeout(() => {
      this.isSettled = true;
      this.updateButton();
      if (!field) this.dialog.button.focus();
    }, SETTLE_MS);
  }

  updateButton() {
    this.dialog.setReady(this.isSettled && (!this.action.preview || Boolean(this.previewed?.isLoaded)));
  }

  update() {
    const { line = "", preview } = this.action;
    const text = typeof line === "string" ? line : line();
    if (this.lineArea.querySelector("code")?.textContent !== text) this.lineArea.replaceChildren(command(text));
    if (preview) this.loadPreview(preview);
    this.updateButton();
  }

  /** @param {Preview} preview */
  async loadPreview({ input = () => null, load }) {
    const values = input();
    const key = JSON.stringify(values);
    if (this.previewed?.key === key) return;
    const previewed = { key };
    this.previewed = previewed;
    let node;
    try {
      const loaded = await load(values);
      node = loaded.node;
      Object.assign(previewed, { isLoaded: true, value: loaded.value });
    } catch (fault) {
      if (!(fault instanceof Fault)) throw fault;
      const { status, code } = /** @type {ApiFault} */ (fault);
      node = h("p", { class: status || code ? "bad" : "soft" }, faultText(fault));
      if (status === 401 || isUnanswered(/** @type {ApiFault} */ (fault))) this.reloadPreview(previewed, RETRY_MS);
    }
    if (this.previewed !== previewed) return;
    this.previewArea.replaceChildren(h("div", { class: "fields" }, node));
    this.updateButton();
  }

  /**
   * @param {unknown} outdated
   * @param {number} delayMs
   */
  reloadPreview(outdated, delayMs) {
    setTimeout(() => {
      if (this.previewed !== outdated || !this.dialog.isOpen) return;
      this.previewed = null;
      this.update();
    }, delayMs);
  }

  async attempt() {
    const { title, run, done } = this.action;
    let step = 0;
    this.warnings = [];
    /** @type {Attempt} */
    const attempt = {
      id: this.id,
      previewed: this.previewed?.value,
      send: (path, body = {}) => this.send(path, body, `${this.id}-${++step}`),
      progress: (text) => this.inNotice().show("busy", text),
    };
    try {
      const result = await run(attempt);
      this.show(typeof result === "string" ? { text: result } : result);
    } catch (fault) {
      if (!(fault instanceof Fault)) throw fault;
      if (/** @type {ApiFault} */ (fault).code === "already_done") this.show({ text: `${title}: already done` });
      else if (this.dialog.isOpen) throw fault;
      else this.inNotice().show("bad", `${title}: ${this.isUncertain ? "no response" : "failed"}`, faultText(fault));
    } finally {
      if (known.me) done?.();
    }
  }

  inNotice() {
    this.dialog.close();
    this.notice ??= new Notice(this.command);
    return this.notice;
  }

  /**
   * A plain success closes the dialog. Anything else stays until the user has read it.
   * @param {Result} result
   */
  show({ text, more = "", details, isFailure = false }) {
    const warnings = this.warnings.map((warning) => h("p", { class: "warn" }, warning));
    const hasDetails = Boolean(details) || warnings.length > 0;
    const body = hasDetails ? [more && h("p", {}, more), warnings, details] : more;
    if (this.dialog.isOpen && (hasDetails || isFailure)) this.dialog.conclude(text, body);
    else this.inNotice().show(isFailure ? "bad" : "good", text, body);
  }

  /**
   * @param {string} path
   * @param {object} body
   * @param {string} key
   */
  async send(path, body, key) {
    const headers = { "Idempotency-Key": key, "Headworks-Seen-At": String(this.seenAt) };
    for (let attempts = 1; ; attempts++) {
      try {
        const response = await post(path, body, headers);
        this.isUncertain = false;
        this.warnings.push(...warningsIn(response));
        return response;
      } catch (error) {
        if (!(error instanceof Fault)) throw error;
        const fault = /** @type {ApiFault} */ (error);
        if (!isUnanswered(fault)) throw this.refusal(fault);
        this.isUncertain = true;
        this.dialog.showProblem(RETRYING);
        await new Promise((resume) => setTimeout(resume, RETRY_MS));
        if (!this.dialog.isOpen) throw new Fault({ message: UNKNOWN, hint: "see the Audit page" });
        if (attempts >= ATTEMPTS_MAX) throw new Fault({ message: `There is no response. ${UNKNOWN} ${REPEAT}` });
      }
    }
  }

  /**
   * The error to show for a response that refuses the request.
   * @param {ApiFault} fault
   */
  refusal(fault) {
    if (fault.status === 401) {
      const outcome = this.isUncertain ? UNKNOWN : "Nothing was changed.";
      interrupted.text = this.isUncertain
        ? "Your last action may have taken effect."
        : "Your last action was not carried out.";
      return new Fault({ message: `${LOGIN_ENDED} ${outcome}${this.isUncertain ? ` ${REPEAT}` : ""}` });
    }
    if (this.isUncertain && fault.detail.unsent)
      return new Fault({ message: `${faultText(fault)}. ${UNKNOWN} ${REPEAT}` });
    if (fault.code === "changed_meanwhile") {
      this.seenAt = fault.detail.seen_at; // the user now knows of that change
      this.reloadPreview(this.previewed, 0);
    }
    return fault;
  }
}

/**
 * Ask for confirmation, then make the change and report its result.
 * @param {Action} action
 */
export function act(action) {
  if (!current?.dialog.isOpen) current = new Confirmation(action);
  pressed = "";
}
