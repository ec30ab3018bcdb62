// Keeping a view: under a name, as a link, or as a dashboard.

import { act, hasRole } from "../act.js";
import { Fault } from "../connection.js";
import { Dialog } from "../dialog.js";
import { copyButton, h, time } from "../parts.js";
import { labelled } from "./fields.js";
import { queryOf } from "./state.js";

const NAME_CHARS_MAX = 80;

/** @typedef {{ id: string, name: string, state: string, by: string, at: number }} SavedView */

/**
 * @param {SavedView} saved
 * @param {() => void} done
 */
function deleteView({ id, name }, done) {
  act({
    title: `Delete the view ${name}`,
    label: "Delete",
    text: "It is deleted for everyone. Its readings and notes are kept.",
    run: ({ send }) => send(`v1/views/${encodeURIComponent(id)}/remove`).then(() => `Deleted the view ${name}`),
    done,
  });
}

/**
 * @param {SavedView[]} views
 * @param {() => void} done is called after a deletion
 */
export function viewList(views, done) {
  const rows = views.map((saved) => {
    const { id, name, state, by, at } = saved;
    const remove = { type: "button", class: "quiet", "aria-label": `Delete ${name}` };
    return h(
      "li",
      { "data-key": id },
      h("a", { href: `#/trends?${state}&${new URLSearchParams({ view: name })}` }, name),
      h("span", { class: "soft small" }, `${by}, `, time(at)),
      hasRole("operator") && h("button", { ...remove, onclick: () => deleteView(saved, done) }, "Delete"),
    );
  });
  return h("ul", { class: "saved-views", "aria-label": "Saved views" }, rows);
}

/** @param {import("../view.js").View} view */
export async function askToOpen(view) {
  const body = h("div", {}, "Loading …");
  const dialog = new Dialog("Saved views", body);
  body.addEventListener("click", (/** @type {MouseEvent} */ { target }) => {
    if (target instanceof HTMLAnchorElement) dialog.close();
  });
  async function load() {
    const { views, message } = await view.get("v1/views").catch((/** @type {Error} */ fault) => fault);
    body.replaceChildren(views?.length ? viewList(views, load) : (message ?? "No view has been saved yet."));
  }
  await load();
}

/**
 * An existing name is replaced only if the user saves a second time.
 * @param {import("./state.js").State} state
 * @param {(name: string) => void} done
 */
export function askToSave(state, done) {
  const input = h("input", { value: state.name, required: true, maxlength: NAME_CHARS_MAX, autocomplete: "off" });
  let existing = { name: "", id: "" };
  /** @param {import("../act.js").Attempt} attempt */
  async function run({ send }) {
    const name = input.value.trim();
    const path = name === existing.name ? `v1/views/${encodeURIComponent(existing.id)}` : "v1/views";
    try {
      await send(path, { name, state: queryOf({ ...state, name: "" }) });
    } catch (error) {
      const fault = /** @type {{ code?: string, detail: { id: string } }} */ (error);
      if (fault.code !== "view_exists") throw error;
      existing = { name, id: fault.detail.id };
      throw new Fault({ message: "A view with this name exists. Save again to replace it." });
    }
    done(name);
    return `Saved the view ${name}`;
  }
  const range = state.range ? "this range" : "the most recent readings";
  const text = `Everyone can open it, and it will show ${range}.`;
  act({ title: "Save view", label: "Save", text, fields: labelled("Name", input), run });
}

/**
 * @param {string} link
 * @param {string} yaml
 */
export function showSharing(link, yaml) {
  const url = new URL(link, location.href).href;
  new Dialog("Share", [
    h("p", {}, "This link shows the same signals in the same range."),
    h(
      "div",
      { class: "copyable" },
      h("input", { readonly: true, value: url, "aria-label": "Link" }),
      copyButton("Copy link", () => url),
    ),
    h("p", {}, "For a dashboard, add this to platform.yaml, and apply the file."),
    h("pre", { class: "source preview", tabindex: 0 }, yaml),
    h(
      "div",
      { class: "tools" },
      copyButton("Copy YAML", () => yaml),
    ),
  ]);
}
