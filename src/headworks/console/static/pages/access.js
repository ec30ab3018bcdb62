// The access grants of all servers, with their keys, tokens and sessions. For administrators only.

import { act, button } from "../act.js";
import { shellLine } from "../actions.js";
import { command, copyButton, h, head, nothing, panel, when } from "../parts.js";

const expiry = ({ until_at }) => (until_at ? `expires ${when(until_at)}` : "no expiry");
const facts = (...items) => items.filter(Boolean).join(" · ");

function revoke(view, kind, subject, name) {
  const line = shellLine(["hw", "access", "rm", subject]), label = `Revoke ${kind}`;
  const run = ({ send }) => send(`v1/access/${encodeURIComponent(subject)}/revoke`).then(() => `Revoked the ${kind} of ${name}`);
  const text = kind === "grant" ? "All credentials under this name end immediately." : "It ends immediately.";
  return button(label, line, () => act({ title: `Revoke the ${kind} of ${name}`, label, text, line, run, done: () => view.draw() }), { class: "small", needs: "admin" });
}

const GIVEN_ROLES = { viewer: "Viewer: sees everything, changes nothing", responder: "Responder: also acknowledges and silences alerts" };
const LINK_TEXT = "The link works once, within 10 minutes.";

async function sendForLink(send, name) {
  const { secret } = await send(`v1/access/${encodeURIComponent(name)}/link`);
  const link = new URL(`#/login/${secret}`, document.baseURI).href;
  return { text: `Login link for ${name}`, more: `${LINK_TEXT} It is not shown again.`,
    details: h("div", { class: "copyable" }, h("input", { readonly: true, value: link, "aria-label": "Login link" }), copyButton("Copy link", () => link)) };
}

function addPerson(view) {
  const name = h("input", { required: true, maxlength: 64, autocomplete: "off", autocapitalize: "off" });
  const role = h("select", {}, Object.entries(GIVEN_ROLES).map(([value, text]) => h("option", { value }, text)));
  act({ title: "Add a person", label: "Create login link", text: `Their actions are recorded under this name. ${LINK_TEXT}`, fields: [h("label", {}, "Name", name), h("label", {}, "Role", role)], done: () => view.draw(),
    line: () => shellLine(["hw", "access", "add", name.value.trim() || "NAME", "--role", role.value]),
    run: async ({ send }) => sendForLink(send, (await send("v1/access", { name: name.value.trim(), role: role.value })).grants[0].name) });
}

function newLink(view, name) {
  const line = shellLine(["hw", "access", "link", name]);
  return button("Login link", line, () => act({ title: `Create a login link for ${name}`, label: "Create login link", text: LINK_TEXT, line, run: ({ send }) => sendForLink(send, name), done: () => view.draw() }), { class: "small", needs: "admin" });
}

const grantPanel = (view, grant) => panel(grant.name, h("div", { class: "tools" }, grant.role in GIVEN_ROLES && grant.has_links && newLink(view, grant.name), revoke(view, "grant", grant.name, grant.name)),
  h("p", { class: "in" }, facts(grant.role, grant.app && `app ${grant.app}`, expiry(grant), grant.suspended && "suspended")),
  grant.credentials.map((credential) => h("div", { class: "in tools", "data-key": credential.id },
    revoke(view, credential.kind, credential.id, [grant.name, credential.browser].filter(Boolean).join(" in ")), h("span", { class: "mono", title: credential.fingerprint }, credential.id),
    h("span", { class: "soft" }, facts(credential.browser, `created ${when(credential.since_at)}`, credential.used_at && `last used ${when(credential.used_at)}`, !credential.here && "on another server", expiry(credential))))));

export async function page(view) {
  view.refresh({ every_s: 10 });
  const { grants, unconfirmed } = await view.get("v1/access");
  return [head("Access", "", command("hw access ls"), button("Add a person …", "hw access add", () => addPerson(view), { class: "first", needs: "admin" })),
    ...unconfirmed.map(({ node, reason }) => h("p", { class: "bad" }, `${node} has not confirmed the latest change: ${reason}`)),
    ...(grants.length ? grants.map((grant) => grantPanel(view, grant)) : [nothing("No grants.")])];
}
