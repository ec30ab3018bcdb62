"""The commands that a session handles itself, for managing timers, triggers and variables.

Each returns human-readable text. Only `executor.py` calls them, one at a time.
"""

from collections.abc import Awaitable, Callable

from headworks.errors import NotFound, Refused
from headworks.host.clock import Clock
from headworks.session.grammar import Assign, Do, Line, Plan, Watch, expand_variables
from headworks.session.plans import timer, trigger
from headworks.session.state import SessionState

PLANS_MAX = 200
VARIABLES_MAX = 1000
HELP = """\
ps, why web, restart web …   run any hw command; `hw help --all` lists them
! date                       run a shell command
every 5s: ps                 repeat a command; also `every day at 12:00: …`
in 10m: …                    run a command once; also `at 12:00: …`
on web failed: why web       trigger on a unit's state, such as ready or failed
on log web /ERROR/: ps web   trigger on a matching log line
on store /user/x: …          trigger on a change in the store
on event KIND: …             trigger on any other event
plans · drop t1              list or remove timers and triggers
site = north                 set the variable `$site`
publish level = 5            publish a value for all users (`values get`)
vars · unset site            list or remove variables
archive · restore NAME       archive or restore your variables
exit                         end the session and its timers and triggers
"""


class Builtins:
    """The built-in commands of a session.

    The owner sets four callbacks. `resolve` resolves the subject of a new trigger, and `start_position` returns its
    start position. `publish(name, value)` publishes a variable, or withdraws it if None. `plans_changed()` is called
    after each command, as timers or triggers may have changed.
    """

    resolve: Callable[[Watch], Awaitable[Watch]]
    start_position: Callable[[Watch], Awaitable[dict[str, int]]]
    publish: Callable[[str, str | None], Awaitable[None]]
    plans_changed: Callable[[], None]

    def __init__(self, state: SessionState, clock: Clock) -> None:
        self._state, self._clock = state, clock
        self._handlers: dict[str, Callable[[list[str]], str]] = {
            "help": lambda args: HELP, "plans": self._list_plans, "timers": self._list_plans,
            "triggers": self._list_plans,
            "drop": self._drop, "vars": self._list_variables, "archive": self._archive,
            "restore": self._restore,
        }  # fmt: skip

    @property
    def names(self) -> list[str]:
        """The names of all built-in commands."""
        return [*self._handlers, "unset", "every", "in", "at", "on", "publish", "exit"]

    def is_builtin(self, text: str) -> bool:
        """Whether the line invokes a built-in command."""
        return text.partition(" ")[0] in {*self._handlers, "unset"}

    async def do(self, line: Line) -> str:
        """Execute a line and return its output."""
        if isinstance(line, Do):
            command, *rest = line.text.split()
            if command == "unset":
                await self._unset(rest)
            output = "" if command == "unset" else self._handlers[command](rest)
        else:
            output = await (self._assign(line) if isinstance(line, Assign) else self._schedule(line))
        self.plans_changed()
        return output

    async def _schedule(self, line: Plan | Watch) -> str:
        if len(self._state.timers) + len(self._state.triggers) >= PLANS_MAX:
            raise Refused(
                f"cannot create more than {PLANS_MAX} timers and triggers",
                hint="list them with `plans` and remove one with `drop`",
            )
        if isinstance(line, Plan):
            id = self._state.new_id("t")
            self._state.put_timer(id, timer(id, line, self._clock.now()))
        else:
            line = await self.resolve(line)
            id = self._state.new_id("g")
            self._state.put_trigger(id, trigger(id, line, await self.start_position(line)))
        return f"{id}: {line.when}: {line.text}\n"

    async def _assign(self, line: Assign) -> str:
        variables = self._state.variables
        if line.value is None and line.name not in variables:
            raise NotFound(f"cannot publish {line.name}: it is not set", hint=f"publish {line.name} = …")
        if line.name not in variables and len(variables) >= VARIABLES_MAX:
            raise Refused(f"cannot define more than {VARIABLES_MAX} variables")
        value = (
            str(variables[line.name]["value"])
            if line.value is None
            else expand_variables(line.value, self._state.values())
        )
        published = line.publish or bool(variables.get(line.name, {}).get("published"))
        self._state.put_variable(line.name, value, published=published)
        if not published:
            return ""
        await self.publish(line.name, value)
        return f"published; all users can read it with: values get sessions/{self._state.folder.name}/{line.name}\n"

    def _list_plans(self, args: list[str]) -> str:
        plans = [*self._state.timers.values(), *self._state.triggers.values()]
        lines = [f"{plan.id:4} {plan.when}: {plan.do}  ({plan.fired} times)\n" for plan in plans]
        return "".join(lines) or "no timers or triggers\n"

    def _drop(self, args: list[str]) -> str:
        if not args:
            raise Refused("cannot drop: no ID given", hint="enter `plans` to list timers and triggers")
        for id in args:
            if id in self._state.timers:
                self._state.put_timer(id, None)
            elif id in self._state.triggers:
                self._state.put_trigger(id, None)
            else:
                raise NotFound(
                    f"cannot drop {id}: no such timer or trigger", hint="enter `plans` to list timers and triggers"
                )
        return ""

    def _list_variables(self, args: list[str]) -> str:
        lines = [
            f"{name} = {variable['value']}{'  (published)' if variable['published'] else ''}\n"
            for name, variable in sorted(self._state.variables.items())
        ]
        return "".join(lines) or "no variables\n"

    async def _unset(self, args: list[str]) -> None:
        for name in args:
            if name not in self._state.variables:
                raise NotFound(f"cannot unset {name}: it is not set", hint="enter `vars` to list variables")
            if self._state.variables[name]["published"]:
                await self.publish(name, None)
            self._state.drop_variable(name)

    def _archive(self, args: list[str]) -> str:
        name = f"{int(self._state.now_s() * 1000)}"
        count = self._state.archive(self._state.archives / name)
        return f"archived {count} records; restore them with `restore {name}`\n"

    def _restore(self, args: list[str]) -> str:
        if len(args) != 1 or "/" in args[0] or args[0].startswith("."):
            archives = sorted(path.name for path in self._state.archives.glob("*"))
            raise Refused(
                "cannot restore: an archive name is required",
                hint=f"available archives: {', '.join(archives) or 'none'}",
            )
        return f"restored {self._state.restore(self._state.archives / args[0])} records\n"
