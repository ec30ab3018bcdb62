// Buttons that deploy a release or control a rollout. The plan is shown first.

import { button, confirm, notice, outcome, shellLine } from "./actions.js";
import { Fault, post } from "./connection.js";
import { command, h, short } from "./parts.js";

// subcommand: [description, past tense]
const CONTROLS = {
  pause: ["The next wave does not start until you resume the deployment.", "is paused"],
  resume: ["The deployment continues and retries failed steps.", "has resumed"],
  cancel: ["Updated units roll back to the previous release.", "is cancelled"],
};

const call = (app, verb, body) => post(`v1/apps/${encodeURIComponent(app)}/${verb}`, body);

/** Run `work`, and report its result or error. */
async function withNotice(title, work) {
  const message = notice(`${title} …`);
  try {
    await work(message);
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault;
    message.fail(`${title}: ${fault.message}`, fault.hint, fault);
  }
}

/** The controls of a rollout in progress. */
export function steer({ name, upgrade }) {
  const line = (word) => shellLine(["hw", "upgrade", name, `--${word}`]);
  const ask = (word, label) => () => confirm({ title: `${label} of ${name}`, label, text: CONTROLS[word][0], line: command(line(word)) },
    () => withNotice(`${label} of ${name}`, async (message) => {
      await call(name, "upgrade", { control: word });
      message.done(`The deployment of ${name} ${CONTROLS[word][1]}`);
    }));
  return [
    upgrade.paused ? button("Resume deployment", line("resume"), ask("resume", "Resume deployment")) : button("Pause deployment", line("pause"), ask("pause", "Pause deployment")),
    button("Cancel deployment", line("cancel"), ask("cancel", "Cancel deployment")),
  ];
}

/** The button that deploys this release. `isBack`: as a rollback, which runs no tasks. */
export function goTo(app, release, isBack) {
  const line = shellLine(["hw", isBack ? "rollback" : "upgrade", app, release.name]);
  const [press, to] = [() => askToGo(app, release, isBack, line), h("span", { class: "hidden" }, ` to ${release.name}`)];
  if (isBack) return button(["Roll back", to], line, press, { class: "small" });
  return button(["Upgrade", to], line, press, { class: "small" });
}

async function askToGo(app, release, isBack, line) {
  const [verb, label] = isBack ? ["rollback", "Roll back"] : ["upgrade", "Upgrade"];
  const title = `${label} ${app} to ${release.name}`;
  const text = isBack ? "Release tasks do not run, so this release must be compatible with the migrations already applied." : "If the release fails, the app is rolled back.";
  const preview = h("div", { role: "status" }, "Planning …");
  const go = (allowDeletion) => withNotice(title, async (message) => {
    const { request } = await call(app, verb, { release: release.number, allow_deletion: allowDeletion }).catch((fault) => {
      if (fault.code === "deletes_data") askToDelete(fault.detail.deletions, line, () => go(true));
      throw fault;
    });
    const { status, result } = await outcome(request, message);
    if (status === "failed") message.fail(`${title}: failed`, short(result));
    else message.done(isBack ? `Rolled back ${app} to ${release.name}` : `Deployed ${app} ${release.name}`);
  });
  const setMissing = confirm({ title, label, text, body: preview, line: command(line) }, () => go(false));
  setMissing(true);
  try {
    preview.replaceChildren(plan(await call(app, verb, { release: release.number, plan: true })));
    setMissing(false);
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault;
    preview.replaceChildren(h("p", { class: "bad" }, fault.message, ". ", fault.hint));
  }
}

function askToDelete(deletions, line, then) {
  const body = h("div", {}, deletions.map((deletion) => h("p", { class: "bad" }, deletion)));
  confirm({ title: "Delete stored data", label: "Delete", text: "Nothing has been changed yet.", body, line: command(`${line} --yes`) }, then);
}

function plan({ waves }) {
  if (!waves.length) return h("p", {}, "No unit changes.");
  return h("div", { class: "wide preview", tabindex: "0" }, h("table", { class: "small", "aria-label": "Plan" },
    h("thead", {}, h("tr", {}, h("th", { class: "n" }, "Wave"), h("th", {}, "Unit"), h("th", {}, "Change"))),
    h("tbody", {}, waves.map((wave, at) => wave.changes.map((change) =>
      h("tr", {}, h("td", { class: "n" }, at + 1), h("td", { class: "names" }, short(change.unit)), h("td", { class: "names" }, change.step, h("p", { class: "soft" }, change.why.join(", ")))))))));
}
