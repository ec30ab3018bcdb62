// Buttons that deploy a release or control a rollout. The plan is shown first.

import { act, button } from "./act.js";
import { outcome, shellLine } from "./actions.js";
import { post } from "./connection.js";
import { h, short } from "./parts.js";

// subcommand: [description, past tense]
const CONTROLS = {
  pause: ["The next wave does not start until you resume the deployment.", "is paused"],
  resume: ["The deployment continues and retries failed steps.", "has resumed"],
  cancel: ["Updated units roll back to the previous release.", "is cancelled"],
};

const pathOf = (app, verb) => `v1/apps/${encodeURIComponent(app)}/${verb}`;

/** The controls of a rollout in progress. */
export function steer({ name, upgrade }) {
  const line = (word) => shellLine(["hw", "upgrade", name, `--${word}`]);
  const ask = (word, label) => () => act({ title: `${label} of ${name}`, label, text: CONTROLS[word][0], line: line(word),
    run: ({ send }) => send(pathOf(name, "upgrade"), { control: word }).then(() => `The deployment of ${name} ${CONTROLS[word][1]}`) });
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

function askToGo(app, release, isBack, line) {
  const [verb, label] = isBack ? ["rollback", "Roll back"] : ["upgrade", "Upgrade"];
  const title = `${label} ${app} to ${release.name}`;
  const text = isBack ? "Release tasks do not run, so this release must be compatible with the migrations already applied." : "If the release fails, the app is rolled back.";
  const deletion = h("input", { type: "checkbox" });
  const consent = h("label", { class: "check", hidden: true }, deletion, "Delete the stored data that is listed below");
  async function run({ send, progress }) {
    const { request } = await send(pathOf(app, verb), { release: release.number, allow_deletion: deletion.checked }).catch((fault) => {
      if (fault.code !== "deletes_data") throw fault;
      consent.hidden = false;
      throw Object.assign(fault, { hint: "nothing was changed; tick the box to confirm" });
    });
    progress(`${title} …`);
    const { status, result } = await outcome(request);
    if (status === "failed") return { text: `${title}: failed`, more: short(result), isFailure: true };
    return isBack ? `Rolled back ${app} to ${release.name}` : `Deployed ${app} ${release.name}`;
  }
  const load = async () => ({ node: plan(await post(pathOf(app, verb), { release: release.number, plan: true })) });
  act({ title, label, text, fields: consent, preview: { load }, line: () => (deletion.checked ? `${line} --yes` : line), run });
}

function plan({ waves }) {
  if (!waves.length) return h("p", {}, "No unit changes.");
  return h("div", { class: "wide preview", tabindex: "0" }, h("table", { class: "small", "aria-label": "Plan" },
    h("thead", {}, h("tr", {}, h("th", { class: "n" }, "Wave"), h("th", {}, "Unit"), h("th", {}, "Change"))),
    h("tbody", {}, waves.map((wave, at) => wave.changes.map((change) =>
      h("tr", {}, h("td", { class: "n" }, at + 1), h("td", { class: "names" }, short(change.unit)), h("td", { class: "names" }, change.step, h("p", { class: "soft" }, change.why.join(", ")))))))));
}
