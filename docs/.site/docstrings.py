"""Turn docstrings, which are written for `help()`, into Markdown for the reference."""

import re

import griffe

_EXAMPLE = re.compile(r"^Example:$", re.MULTILINE)
_CODE = re.compile(r"(`[^`]+`|^ *>>> .*(?:\n.+)*)", re.MULTILINE)
_PAGE = re.compile(r"\bdocs/([\w/]+\.md)(#[\w-]+)?")


def _prose(text: str) -> str:
    # Markdown would swallow the stars in "sasl_* and ssl_*".
    return _PAGE.sub(r"[\1](../../\1\2)", text.replace("_*", r"_\*"))


class AsMarkdown(griffe.Extension):
    """Links the pages that a docstring names, and shows its example as code."""

    def on_instance(self, *, obj: griffe.Object, **_: object) -> None:
        """Rewrite one object's docstring before it is parsed."""
        if obj.docstring:
            parts = _CODE.split(_EXAMPLE.sub("Examples:", obj.docstring.value))
            parts[::2] = map(_prose, parts[::2])
            obj.docstring.value = "".join(parts)
