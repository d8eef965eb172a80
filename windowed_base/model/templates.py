"""Templates such as `raw_{topic}`, which name a table after each frame."""

from __future__ import annotations

import re

# Kafka Connect writes it with a dollar sign.
_PLACEHOLDER = re.compile(r"\$?\{(?:topic|table)\}")


def is_template(name: object) -> bool:
    """Tell whether this is a text with `{topic}` or `{table}` in it."""
    return isinstance(name, str) and _PLACEHOLDER.search(name) is not None


def plain_name(frame: str) -> str:
    """Return a frame's name with an underscore for each dot, hyphen or other punctuation."""
    return re.sub(r"\W", "_", frame)


def filled(template: str, frame: str) -> str:
    """Return the name for a frame. Tables have these names, so never change how they are made.

    Example:
        >>> filled("raw_{topic}", "shop.order-lines")
        'raw_shop_order_lines'
    """
    return _PLACEHOLDER.sub(plain_name(frame), template)
