// Converts ANSI colours to elements. HTML in the text is never parsed, and other control codes are dropped.

import { h, marked } from "./parts.js";

// Matches colours, other escape sequences, window titles and single control characters.
const CODES = /\x1b\[([\d;:]*)m|\x1b\[[\x20-\x3f]*[\x40-\x7e]|\x1b[\]PX^_][^\x07\x1b]*(?:\x07|\x1b\\)?|\x1b[\x20-\x2f]*[\x30-\x7e]?|[\x00-\x08\x0b-\x1f\x7f-\x9f]/g;

const TEXT_MAX = 64 * 1024; // the server truncates lines at this length

/** Map a 256-colour or true-colour value to the nearest of the eight basic colours. */
function basic([kind, ...rest]) {
  if (kind === 2) return rest.slice(rest.length > 3 ? 1 : 0).slice(0, 3).reduce((sum, part, at) => sum + (part > 110 ? 1 << at : 0), 0);
  const [number] = rest;
  if (number < 16) return number % 8;
  if (number > 231) return number > 243 ? 7 : 0;
  const cube = number - 16;
  return [Math.floor(cube / 36), Math.floor(cube / 6) % 6, cube % 6].reduce((sum, part, at) => sum + (part > 2 ? 1 << at : 0), 0);
}

function changed(style, codes) {
  const next = { ...style };
  for (let at = 0; at < codes.length; at++) {
    const [code, ...details] = codes[at]; // `4:3` and `38:2::255:0:0` are one code each
    if (code === 0) { next.colour = null; next.bold = next.dim = next.underline = false; }
    else if (code === 1) next.bold = true;
    else if (code === 2) next.dim = true;
    else if (code === 4) next.underline = details[0] !== 0;
    else if (code === 22) next.bold = next.dim = false;
    else if (code === 24) next.underline = false;
    else if (code === 39) next.colour = null;
    else if (code >= 30 && code <= 37) next.colour = code - 30;
    else if (code >= 90 && code <= 97) next.colour = code - 90;
    else if (code === 38 || code === 48 || code === 58) { // foreground, background and underline colours
      const colour = details.length ? details : codes.slice(at + 1, at + (codes[at + 1]?.[0] === 2 ? 5 : 3)).flat();
      if (code === 38) next.colour = basic(colour);
      if (!details.length) at += colour.length;
    }
  }
  return next;
}

/** The last non-empty state of a progress bar or spinner, as in `cli/text.py`. */
function lastState(line) {
  const state = line.split("\r").findLast((frame) => frame.replace(CODES, "").trim()) ?? "";
  if (!state.includes("\b")) return state;
  const kept = [];
  for (const sign of state) if (sign === "\b") kept.pop(); else kept.push(sign);
  return kept.join("");
}

// The first level name in a line decides, as for `hw logs --level` (host/output/levels.py).
const LEVEL = /(?<![a-z])(?:trace|debug|info|notice|warn(?:ing)?|(err(?:or)?|crit(?:ical)?|fatal|panic))(?![a-z])/i;

/** The CSS classes of a line. Many healthy programs log to stderr, so only the level marks an error. */
export const lineClass = ({ stream, text }) => [stream === "stderr" && "stderr", text.replace(CODES, "").match(LEVEL)?.[1] && "err"].filter(Boolean).join(" ");

/** Render a line of output, highlighting the search term `words`. */
export function coloured(line, words) {
  const shown = styled(/[\r\b]/.test(line) ? lastState(line) : line, words);
  return line.length < TEXT_MAX ? shown : [shown, h("span", { class: "soft" }, " … (truncated; download the log for the full line)")];
}

function styled(text, words) {
  if (!/[\x00-\x08\x0b-\x1f\x7f-\x9f]/.test(text)) return marked(text, words);
  const parts = [];
  let style = {};
  let from = 0;
  const put = (piece) => {
    if (!piece) return;
    const names = [style.colour != null && `c${style.colour}`, style.bold && "b", style.dim && "soft", style.underline && "u"].filter(Boolean).join(" ");
    parts.push(names ? h("span", { class: names }, marked(piece, words)) : marked(piece, words));
  };
  for (const match of text.matchAll(CODES)) {
    put(text.slice(from, match.index));
    from = match.index + match[0].length;
    if (match[1] !== undefined) style = changed(style, match[1].split(";").map((code) => code.split(":").map(Number)));
  }
  put(text.slice(from));
  return parts;
}
