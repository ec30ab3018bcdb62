"""The change history in the browser."""

from playwright.sync_api import Browser, expect

from headworks.client.changes import record_change
from support.browser import new_tab, start_console
from support.platform import running_in_process, task


def test_changes_are_filtered_and_show_their_plan(browser: Browser) -> None:
    with running_in_process() as platform:
        platform.apply(task("job", ["true"], timeout_s=60))
        platform.apply(task("job", ["echo", "<b>"]))
        record_change(platform.home, "topic rm", ["orders"], outcome="refused", error="it is declared", by="ann")
        tab = new_tab(browser, start_console(platform), width=390)
        try:
            tab.open("events?show=history")
            entries = tab.page.get_by_role("list", name="Changes").get_by_role("listitem")
            tab.page.get_by_label("Filter events").fill("ANN")
            expect(entries).to_have_count(1)
            expect(entries).to_contain_text("refused: it is declared")
            tab.page.get_by_label("Filter events").fill("job")
            expect(entries).to_have_count(2)
            expect(entries.first).to_contain_text("tasks.job.timeout: removes a check or limit")
            entries.first.get_by_text("Plan:").click()
            expect(tab.page.get_by_text("tasks.job.command: true → echo <b>")).to_be_visible()
            tab.check_access()
            tab.picture("changes")
            assert not tab.errors()
        finally:
            tab.page.context.close()
