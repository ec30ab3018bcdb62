"""Parses JSON and data-only JavaScript into nodes with source locations, without executing it.

Files such as PM2's are programs, but nearly all of them just export an object. This parser supports objects, arrays,
strings, numbers, constants, `...spread`, and a few expressions for paths and the environment:

    __dirname, process.cwd(), path.join(…)           → `${root_dir}/…`
    process.env.PORT || 3000                         → `${env:PORT:-3000}`
    os.cpus().length                                 → the string `max`

Strings use Headworks syntax, so a literal `${` is escaped as `$${`. Any other expression becomes an `ExpressionNode`,
which the caller can report.

Read next: `pm2.py`.
"""

import re
from collections.abc import Callable

from headworks.config.importers.line_index import LineIndex
from headworks.config.reading.diagnostics import Location, Report
from headworks.config.reading.variables import concatenate, escape
from headworks.config.reading.yaml_nodes import DEPTH_MAX, MappingNode, Node, ScalarNode, SequenceNode

_SPACE = re.compile(r"(?:[\s\ufeff]|//[^\n]*|/\*.*?\*/)*", re.DOTALL)
_STRING = re.compile(r"""'(?:[^'\\\n]|\\.)*'|"(?:[^"\\\n]|\\.)*"|`(?:[^`\\]|\\.)*`""", re.DOTALL)
_NUMBER = re.compile(r"[-+]?(?:0[xX][0-9a-fA-F_]+|(?:\d[\d_]*\.?[\d_]*|\.\d+)(?:[eE][-+]?\d+)?)")
_NAME = re.compile(r"[A-Za-z_$][\w$]*")
_MEMBER = re.compile(r"\.([A-Za-z_$][\w$]*)")
_ENVIRONMENT = re.compile(r"""process\.env(?:\.([A-Za-z_]\w*)|\[\s*['"]([A-Za-z_]\w*)['"]\s*\])""")
_PROCESSORS = re.compile(r"(?:os|require\(['\"](?:node:)?os['\"]\))\.(?:cpus\(\)\.length|availableParallelism\(\))")
_JOIN = re.compile(r"(?:path\.|require\(['\"](?:node:)?path['\"]\)\.)?(?:join|resolve)\s*\(")
_DIRECTORY = re.compile(r"__dirname\b|import\.meta\.dirname\b|process\.cwd\(\)")
_CAST = re.compile(r"(?:Number\.)?(?:parseInt|parseFloat|Number|String)\s*\(")
_CONSTANT = re.compile(r"(?:export\s+)?(?:const|let|var)\s+([A-Za-z_$][\w$]*)\s*=(?!=)")
_RESULT = re.compile(r"module\.exports\s*=(?!=)|export\s+default\b|exports\.default\s*=(?!=)")
_PART = re.compile(r"(?:module\.)?exports\.(\w+)\s*=(?!=)")
_ESCAPE = re.compile(r"\\(?:u\{([0-9a-fA-F]+)\}|u([0-9a-fA-F]{4})|x([0-9a-fA-F]{2})|(\r\n|.))", re.DOTALL)
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", "v": "\v", "0": "\0", "\n": "", "\r\n": ""}
_PIECE = re.compile(rf"{_STRING.pattern}|//[^\n]*|/\*.*?\*/|.", re.DOTALL)
_WORDS: dict[str, bool | None] = {"true": True, "false": False, "null": None, "undefined": None}


class ExpressionNode(ScalarNode):
    """An expression that only JavaScript can evaluate; `text` is its source."""


def read(text: str, file: str, report: Report) -> Node | None:
    """Parse the file's export, or its only value. If there is none, report an error and return None."""
    reader = _Reader(text, file)
    try:
        exported = reader.program()
    except _Unreadable as error:
        report.add(reader.lines.at(error.at), error.message)
        return None
    if exported is None:
        report.add(Location(file, 1), "this file exports nothing", "write `module.exports = { apps: [ … ] }`")
    return exported


class _Unreadable(Exception):
    """A syntax error that aborts parsing."""

    def __init__(self, at: int, message: str) -> None:
        super().__init__(message)
        self.at, self.message = at, message


class _Unknown(Exception):
    """The expression is not supported."""


class _Reader:
    """A recursive descent parser. `at` is the current offset."""

    def __init__(self, text: str, file: str) -> None:
        self.text, self.lines = text, LineIndex(text, file)
        self.at = self.depth = 0
        self.constants: dict[str, Node] = {}

    def program(self) -> Node | None:
        """The exported value."""
        result: Node | None = None
        if self._next() in ("{", "[", "("):
            return self._value()  # JSON
        while self._next():
            if self._consume(_RESULT):
                result = self._value()
            elif part := self._consume(_PART):
                if not isinstance(result, MappingNode):
                    result = MappingNode(self.lines.at(part.start()))
                result.put(part[1], self.lines.at(part.start(1)), self._value())
            elif constant := self._consume(_CONSTANT):
                self.constants[constant[1]] = self._value()
            else:
                self._skip_statement()
        return result

    # -- values

    def _value(self) -> Node:
        """Parse a value. An unsupported expression becomes an `ExpressionNode`."""
        self._next()
        start, depth = self.at, self.depth
        try:
            node = self._operators(self._operand())
            if not self._at_value_end():
                raise _Unknown
        except _Unknown:
            self.at, self.depth = start, depth
            self._skip(lambda token: token in ",;" or (token == "\n" and not self.depth))
            source = self.text[start : self.at].strip()
            node = ExpressionNode(self.lines.at(start), source, source)
        return node

    def _at_value_end(self) -> bool:
        """Whether the value ends here, at a delimiter or at a newline before the next statement."""
        before = self.at
        char = self._next()
        return not char or char in ",;)]}:" or ("\n" in self.text[before : self.at] and char not in "+-*/%.?|&=<>([`")

    def _operators(self, left: Node) -> Node:
        """`a + b`, `a || b` and `a ?? b`, from left to right."""
        while True:
            before = self.at
            self._next()
            operator = next((symbol for symbol in ("||", "??", "+") if self.text.startswith(symbol, self.at)), "")
            if not operator:
                self.at = before
                return left
            self.at += len(operator)
            right = self._operand()
            if not isinstance(left, ScalarNode) or not isinstance(right, ScalarNode):
                raise _Unknown
            if operator == "+":
                if not left.quoted and not right.quoted:
                    raise _Unknown  # numeric addition
                left = _text(left.location, concatenate([left.text, right.text]))
            elif left.text.startswith("${env:") and left.text.endswith("}") and ":-" not in left.text:
                left = _text(left.location, f"{left.text[:-1]}:-{right.text}}}", right)
            else:
                raise _Unknown

    def _operand(self) -> Node:
        """Parse a single operand."""
        char, location = self._next(), self.lines.at(self.at)
        if char == "{":
            return self._parse_nested(self._object)
        if char == "[":
            return self._parse_nested(self._list)
        if char == "(" or self._consume(_CAST):
            return self._parse_nested(self._brackets)
        if string := self._consume(_STRING):
            return self._string(string[0], location)
        if match := self._consume(_ENVIRONMENT):
            return _text(location, f"${{env:{match[1] or match[2]}}}")
        if self._consume(_DIRECTORY):
            return _text(location, "${root_dir}")
        if self._consume(_PROCESSORS):
            return _text(location, "max")
        if self._consume(_JOIN):
            self.at -= 1
            parts = self._parse_nested(self._list)
            assert isinstance(parts, SequenceNode)
            texts = [part.text for part in parts.items if type(part) is ScalarNode]
            if len(texts) < len(parts.items):
                raise _Unknown
            return _text(location, "/".join(text.removeprefix("./").rstrip("/") for text in texts))
        if number := self._consume(_NUMBER):
            return self._number(number[0].replace("_", ""), location)
        if name := self._consume(_NAME):
            if name[0] in _WORDS:
                return ScalarNode(location, name[0], _WORDS[name[0]])
            node = self.constants.get(name[0])
            while isinstance(node, MappingNode) and (member := self._consume(_MEMBER)):
                node = node.get(member[1])
            if node is not None and self._next() not in (".", "(", "["):
                return node
        raise _Unknown

    def _parse_nested(self, parse: Callable[[], Node]) -> Node:
        self.depth += 1
        if self.depth > DEPTH_MAX:
            raise _Unreadable(self.at, f"the value is nested deeper than {DEPTH_MAX} levels")
        node = parse()
        self.depth -= 1
        return node

    def _brackets(self) -> Node:
        """Parse `(value)`, or the first argument of a type conversion."""
        self.at += self.text.startswith("(", self.at)
        node = self._value()
        if self._next() == ",":
            self._skip(lambda _: False)
        return self._expect_closing(node, ")")

    def _expect_closing(self, node: Node, end: str) -> Node:
        if self._next() != end:
            raise _Unreadable(self.at, f"expected `{end}`")
        self.at += 1
        return node

    def _list(self) -> Node:
        """Parse an array or an argument list."""
        node = SequenceNode(self.lines.at(self.at))
        end = "]" if self.text[self.at] == "[" else ")"
        self.at += 1
        while self._next() != end:
            spread = self._spread()
            value = self._value()
            if spread and isinstance(value, SequenceNode):
                node.items += value.items
            else:
                node.items.append(value)
            self._comma(end)
        return self._expect_closing(node, end)

    def _object(self) -> Node:
        node = MappingNode(self.lines.at(self.at))
        self.at += 1
        while self._next() != "}":
            location = self.lines.at(self.at)
            if self._spread():
                value = self._value()
                if isinstance(value, MappingNode):
                    for key, item in value.entries.items():
                        node.put(key, value.keys[key], item)
                else:
                    node.put(f"...{value.text if isinstance(value, ScalarNode) else ''}", location, value)
            else:
                self._entry(node, location)
            self._comma("}")
        return self._expect_closing(node, "}")

    def _entry(self, node: MappingNode, location: Location) -> None:
        start = self.at
        if string := self._consume(_STRING):
            key = self._unescape(string[0][1:-1])
        elif name := self._consume(_NAME) or self._consume(_NUMBER):
            key = name[0]
        else:
            raise _Unreadable(self.at, "expected a key")
        if self._next() == ":":
            self.at += 1
            node.put(key, location, self._value())
        elif self._next() in (",", "}"):  # `{ name }` is short for `{ name: name }`
            self.at = start
            node.put(key, location, self._value())
        else:
            raise _Unreadable(self.at, f"expected `:` after the key `{key}`")

    def _comma(self, end: str) -> None:
        char = self._next()
        if char == ",":
            self.at += 1
        elif char != end:
            raise _Unreadable(self.at, f"expected `,` or `{end}`")

    def _spread(self) -> bool:
        is_spread = self.text.startswith("...", self.at)
        self.at += 3 * is_spread
        return is_spread

    def _string(self, literal: str, location: Location) -> ScalarNode:
        if literal[0] != "`" or "${" not in literal:
            return _text(location, escape(self._unescape(literal[1:-1])))
        parts: list[str] = []
        inner = _Reader(literal[1:-1], "")
        inner.constants = self.constants
        while (begin := inner.text.find("${", inner.at)) >= 0:
            parts.append(escape(self._unescape(inner.text[inner.at : begin])))
            inner.at = begin + 2
            value = inner._operators(inner._operand())
            if type(value) is not ScalarNode or inner._next() != "}":
                raise _Unknown
            parts.append(value.text)
            inner.at += 1
        return _text(location, concatenate([*parts, escape(self._unescape(inner.text[inner.at :]))]))

    def _number(self, literal: str, location: Location) -> ScalarNode:
        value = int(literal, 16) if "x" in literal.lower() else float(literal)
        number = int(value) if value == value // 1 else value
        return ScalarNode(location, str(number), number)

    @staticmethod
    def _unescape(body: str) -> str:
        """Decode the escape sequences in the body of a string literal."""

        def decode(match: re.Match[str]) -> str:
            if code := match[1] or match[2] or match[3]:
                return chr(min(int(code, 16), 0x10FFFF))
            return _ESCAPES.get(match[4], match[4])

        text = _ESCAPE.sub(decode, body)
        return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")  # \ud83d\udea8 is one character

    # -- scanning

    def _next(self) -> str:
        """Skip whitespace and comments, and peek at the next character. Empty at the end of the input."""
        match = _SPACE.match(self.text, self.at)
        self.at = match.end() if match else self.at
        return self.text[self.at : self.at + 1]

    def _consume(self, pattern: re.Pattern[str]) -> re.Match[str] | None:
        match = pattern.match(self.text, self.at)
        self.at = match.end() if match else self.at
        return match

    def _skip_statement(self) -> None:
        """Skip a statement that is not data, such as an import, a function or a call."""
        start = self.at
        self._skip(lambda token: token in ";\n")
        self.at = max(self.at, start) + 1

    def _skip(self, ends: Callable[[str], bool]) -> None:
        """Advance to the enclosing closing bracket, or to a token outside nested brackets that satisfies `ends`."""
        depth = 0
        for piece in _PIECE.finditer(self.text, self.at):
            token = piece[0]
            if depth == 0 and (token in tuple(")]}") or ends(token)):
                self.at = piece.start()
                return
            depth += (token in tuple("([{")) - (token in tuple(")]}"))
        self.at = len(self.text)


def _text(location: Location, text: str, like: ScalarNode | None = None) -> ScalarNode:
    return ScalarNode(location, text, text, quoted=like.quoted if like is not None else True)
