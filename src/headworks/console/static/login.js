// Logging in and out. While nobody is logged in, the page shows only the login dialog.

import { interrupted } from "./act.js";
import { connect, endSession, Fault, forgetSession, isLost, known, loadMe, logIn, on } from "./connection.js";
import { faultText } from "./dialog.js";
import { Notice } from "./notices.js";
import { command, h } from "./parts.js";

const LINK = "#/login/";
const RETURN_MS = 30 * 60_000; // how long a login link leads to the page that asked for it
const RETRY_MS = 2000;
const LOGGING_OUT = "You are not logged out yet, because the console is not responding. This page keeps trying.";

/** @type {HTMLDialogElement | null} */
let dialog = null;
let wasLoggedIn = false;

/**
 * Storage that the tabs of this console share. It may be disabled.
 * @param {string} name
 * @param {string | null} [value] to store, or null to remove it
 */
function shared(name, value) {
  const key = `${name} ${location.pathname}`;
  try {
    if (value === null) localStorage.removeItem(key);
    else if (value !== undefined) localStorage.setItem(key, value);
    return localStorage.getItem(key);
  } catch {
    return null;
  }
}

export const isLoginLink = () => location.hash.startsWith(LINK);

/** The page that a tab could not show without a login, if that was recently. */
function requestedPage() {
  const { hash = "#/", at = 0 } = JSON.parse(shared("return") ?? "{}");
  shared("return", null);
  return Date.now() - at < RETURN_MS ? hash : "#/";
}

/** @param {string} secret a token, or a login link */
async function logInWith(secret) {
  await logIn(secret.split(LINK).at(-1)?.trim());
  shared("logging-out", null);
}

/** Use the login link in the address bar, and replace it with the page to show. */
export async function followLoginLink() {
  const link = location.hash;
  history.replaceState(null, "", requestedPage()); // keeps the link out of the history
  try {
    await logInWith(link);
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault;
    await resumeSession();
    const name = /** @type {{ name: string } | null} */ (known.me)?.name;
    if (name) new Notice().show("good", `You are still logged in as ${name}`, "The link was used, or has expired.");
    else askToLogIn(faultText(fault));
  }
}

/**
 * Continue with this browser's session, if it has one.
 * @param {any} [me] the user that the page has embedded
 */
export async function resumeSession(me = null) {
  if (shared("logging-out")) return logOut();
  try {
    await loadMe(me);
    connect();
  } catch {
    askToLogIn();
  }
}

/** The page is cleared at once. The session ends as soon as the console responds, even after a reload. */
export async function logOut() {
  wasLoggedIn = false;
  history.replaceState(null, "", "#/");
  shared("logging-out", "yes");
  forgetSession();
  do {
    try {
      await endSession();
      shared("logging-out", null);
      return askToLogIn("");
    } catch {
      askToLogIn(LOGGING_OUT);
      await new Promise((resume) => setTimeout(resume, RETRY_MS));
    }
  } while (!known.me);
}

/** @param {string} [problem] replaces the message on display */
function askToLogIn(problem) {
  if (!dialog) {
    dialog = loginDialog();
    document.body.append(dialog);
    dialog.showModal();
    rememberPage();
  }
  if (problem === undefined) return;
  Object.assign(dialog.querySelector("[role=alert]") ?? {}, { hidden: !problem, textContent: problem });
}

function rememberPage() {
  if (known.me || isLoginLink() || location.hash.length <= "#/".length) return;
  shared("return", JSON.stringify({ hash: location.hash, at: Date.now() }));
}

/** @returns {HTMLDialogElement} */
function loginDialog() {
  const secret = h("input", { name: "secret", type: "password", autocomplete: "current-password", required: true });
  /** @param {SubmitEvent} event */
  async function onsubmit(event) {
    event.preventDefault();
    try {
      await logInWith(secret.value);
      shared("return", null);
    } catch (fault) {
      if (!(fault instanceof Fault)) throw fault;
      askToLogIn(faultText(fault));
    }
  }
  const form = h(
    "form",
    { onsubmit },
    h("h2", {}, "Log in"),
    h("p", { class: "bad", role: "alert", hidden: true }),
    h("p", {}, "Ask an administrator for a login link, or run this command on the server:"),
    command("hw console"),
    h("label", {}, "Login link or token", secret),
    h("button", { class: "first" }, "Log in"),
  );
  const reopen = () => dialog?.isConnected && dialog.showModal(); // browsers let a second Escape close any dialog
  const oncancel = (/** @type {Event} */ event) => event.preventDefault();
  return h("dialog", { class: "login", "aria-label": "Log in", oncancel, onclose: reopen }, form);
}

on("state", () => {
  if (known.me) {
    dialog?.remove();
    dialog = null;
    interrupted.text = "";
  } else if (wasLoggedIn) {
    askToLogIn();
    setTimeout(() => known.me || askToLogIn(`Your login has ended. ${interrupted.text}`)); // after the action has failed
  } else if (!isLost()) {
    askToLogIn();
  }
  wasLoggedIn = Boolean(known.me);
});
addEventListener("hashchange", rememberPage);
// A login link usually opens in another tab.
addEventListener("focus", () => dialog && !shared("logging-out") && resumeSession());
