// The access grants of all servers, with their keys, tokens and sessions. For administrators only.

import { act, button } from "../act.js";
import { shellLine } from "../actions.js";
import { command, h, head, nothing, panel, when } from "../parts.js";

const expiry = ({ until_at }) => (until_at ? `expires ${when(until_at)}` : "no expiry");
const facts = (...items) => items.filter(Boolean).join(" · ");

function revoke(view, kind, subject, name) {
  const line = shellLine(["hw", "access", "rm", subject]), label = `Revoke ${kind}`;
  const run = ({ send }) => send(`v1/access/${encodeURIComponent(subject)}/revoke`).then(() => `Revoked the ${kind} of ${name}`);
  const text = kind === "grant" ? "All credentials under this name end immediately." : "It ends immediately.";
  return button(label, line, () => act({ title: `Revoke the ${kind} of ${name}`, label, text, line, run, done: () => view.draw() }), { class: "small", needs: "admin" });
}

const grantPanel = (view, grant) => panel(grant.name, revoke(view, "grant", grant.name, grant.name),
  h("p", { class: "in" }, facts(grant.role, grant.app && `app ${grant.app}`, expiry(grant), grant.suspended && "suspended")),
  grant.credentials.map((credential) => h("div", { class: "in tools", "data-key": credential.id },
    revoke(view, credential.kind, credential.id, grant.name), h("span", { class: "mono", title: credential.fingerprint }, credential.id),
    h("span", { class: "soft" }, facts(`created ${when(credential.since_at)}`, expiry(credential))))));

export async function page(view) {
  view.refresh({ every_s: 10 });
  const { grants, unconfirmed } = await view.get("v1/access");
  return [head("Access", "", command("hw access ls")),
    ...unconfirmed.map(({ node, reason }) => h("p", { class: "bad" }, `${node} has not confirmed the latest change: ${reason}`)),
    ...(grants.length ? grants.map((grant) => grantPanel(view, grant)) : [nothing("No grants.", "Create one with hw access add.")])];
}
