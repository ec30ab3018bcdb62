"""An XML parser for files from other people."""

from xml.parsers import expat


def parser_without_entities() -> expat.XMLParserType:
    """It raises ValueError for a document type, the only place where entities can be declared."""
    parser = expat.ParserCreate()
    parser.StartDoctypeDeclHandler = _refuse_doctype
    return parser


def _refuse_doctype(*_: object) -> None:
    raise ValueError("a document type could declare entities")
