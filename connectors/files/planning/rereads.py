"""Warns when a file is read again after later files, whose updates by key it can undo."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from windowed_base.messages.caller import words
from windowed_base.messages.errors import pipeline_command, warn

from ..errors import UpdatesMayBeUndone
from ..filesystems.base import Tree
from .index import FileRange, Index, printable
from .order import FileOrder
from .rotation import unrotated
from .scopes import named

if TYPE_CHECKING:
    from windowed_base.contracts import InputContext

_COMMANDS_MAX = 5


def warn_of_undone_updates(
    context: InputContext,
    pieces: Sequence[FileRange],
    index: Index,
    tree: Tree,
    *,
    may_rotate: bool,
) -> None:
    """Warn if a new plan reads a file again, and a later file is not read after it.

    `may_rotate` says that the files may be logs, whose names are used again after a rotation.
    """
    order = index.order
    assert order is not None, "the index keeps the order"
    old_paths = _paths_read_again(pieces, order, tree, may_rotate=may_rotate)
    if not old_paths:
        return
    ids = {seen.path: file_id for file_id, seen in tree.files.items()}
    planned = {*old_paths, *(piece.path for piece in pieces if piece.start == 0)}

    def is_still_to_read(path: str) -> bool:
        """Tell whether this plan or a later one reads the file from its beginning."""
        if path not in ids:
            return False
        entry = index.entry(ids[path], tree)
        return path in planned or entry is None or entry.offset == 0

    later_paths = order.after(old_paths)
    undone_paths = [path for path in later_paths if not is_still_to_read(path)]
    if not undone_paths:
        return
    # Reading one of them again can in turn undo what the files after it have done.
    to_repeat = later_paths[later_paths.index(undone_paths[0]) :]
    gone_paths = [path for path in to_repeat if path not in ids]
    text = (
        f"Input {context.name}: reading {named(old_paths)} again can undo updates from later"
        f" files: {named(undone_paths)}. Where they have the same key, the row that is read last"
        f" is stored. {_describe_remedy(context, to_repeat, gone_paths)}"
    )
    warn(UpdatesMayBeUndone(text))


def _paths_read_again(
    pieces: Sequence[FileRange], order: FileOrder, tree: Tree, *, may_rotate: bool
) -> list[str]:
    """Return the files that were taken back, and new files under the names of earlier ones."""
    paths = {p.path for p in pieces if order.is_taken_back(p.path, replaces=bool(p.replaces))}
    reused = {piece.path for piece in pieces if piece.start == 0 and piece.path in order.places}
    if order.reuses_names:
        reused.clear()
    if may_rotate and reused - paths:
        listed = (seen.path for files in (tree.others, tree.files) for seen in files.values())
        reused -= {base for path in listed if (base := unrotated(path)) != path}
    return sorted(paths | reused)


def _describe_remedy(context: InputContext, paths: list[str], gone_paths: list[str]) -> str:
    if not context.only_upserts:
        return (
            "Check those keys in the target. Do not read the later files again, because the state"
            " or another sink would count their rows twice."
        )
    text = "If the later files have the newer rows, read them again in their order."
    if gone_paths:
        text += f" First put back what has left the folder: {named(gone_paths)}."
    text += f" After each of these commands, {words().start}"
    if len(paths) > _COMMANDS_MAX:
        text += f". Its warnings then list the other {len(paths) - _COMMANDS_MAX:,}"
    commands = (
        pipeline_command("reset", context.name, "--to", f"{printable(path)}@beginning", "--apply")
        for path in paths[:_COMMANDS_MAX]
    )
    return "\n  ".join([f"{text}:", *commands])
