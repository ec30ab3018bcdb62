"""The web console of a platform.

    browser ──HTTP, WebSocket──► console ──`headworks.client`──► system process

The console is a separate, stateless process (`__main__.py`). It serves `static/`, authenticates requests (`guard.py`,
`authentication.py`), proxies them to the platform API (`platform_calls.py`) and pushes changes to open tabs
(`changes.py`, `tab.py`). All its data comes from the API, except that of charts and reports (`charts.py`).

**To add a page** called `topics`:

1. Add any missing endpoint to `system/api/`, with the `role` that it needs.
2. Write `static/pages/topics.js`, which exports a function that returns elements:

       import { h, panel, command } from "../parts.js";

       export async function page(view) {
         const response = await view.get("v1/topics");  // an error replaces the page
         view.refresh({ every_s: 5 });                  // render again periodically, or after changes
         return [h("h1", {}, "Topics"), panel("All", command("hw topic"), h("p", {}, response.bootstrap))];
       }

   Rendering patches the DOM, so focus, scroll position, selection and typed input are preserved.
3. Register the page in `static/pages.js`. Scripts are bundled (`pages.py`), so restart the console after a change:
   `hw console stop`, then `hw console`.
4. Add a test to `tests/system/console/` using `tests/support/browser.py`, which fails on browser errors, requests to
   other hosts and Content-Security-Policy violations.

`view` (`static/view.js`) also exposes the route (`#/topics/NAME?filter=x` gives `view.args` and `view.query`), stores
filters in the URL (`view.set`) and registers cleanup callbacks (`view.leave`). Shared elements are in
`static/parts.js`, virtualised tables in `static/table.js`, buttons and their dialog in `static/act.js`, and colour and
spacing variables at the top of `static/console.css`.

A platform may have 10,000 units, so pages never fetch them all. The server filters, sorts and paginates
(`model/supervision/unit_list.py`) and sends updates only for visible rows (`shown_rows.py`). Use `known.counts` for
totals and `loadNames()` for all unit names.

The console uses no inline scripts or styles and no absolute URLs, and works under any path prefix. Its only third-party
code is uPlot, which `static/chart.js` wraps for the usage of units. `static/trends/signal_chart.js` draws all signals.
"""
