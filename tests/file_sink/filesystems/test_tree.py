"""Renames that never overwrite, with and without renameat2."""

from __future__ import annotations

import ctypes
import errno
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from file_sink.filesystems import renaming
from file_sink.filesystems.renaming import rename_exclusively


def unknown(*arguments: Any) -> int:
    """A kernel, or a file system, that does not know the flag."""
    ctypes.set_errno(errno.EINVAL)
    return -1


def no_library(*arguments: Any, **keywords: Any) -> None:
    raise OSError("Dynamic loading not supported")


@pytest.fixture(params=["system call", "no such call", "no library", "no such flag"])
def rename(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """The ways there are."""
    with monkeypatch.context() as patch:
        if request.param == "no such call":
            patch.setattr(ctypes, "CDLL", lambda *arguments, **keywords: object())
        elif request.param == "no library":
            patch.setattr(ctypes, "CDLL", no_library)
        call = unknown if request.param == "no such flag" else renaming._find_renameat2()
    monkeypatch.setattr(renaming, "_RENAMEAT2", call)
    ctypes.set_errno(0)  # An earlier test's error must not pass for this one's.
    return rename_exclusively


@pytest.mark.parametrize("kind", ["file", "folder"])
def test_a_free_name_is_taken(tmp_path: Path, rename: Callable[..., None], kind: str) -> None:
    """All of it moves."""
    source, target = tmp_path / "a ü", tmp_path / "b"
    make(source, kind)
    rename(str(source), str(target))
    assert not source.exists()
    assert target.is_dir() == (kind == "folder")


@pytest.mark.parametrize("there", ["file", "folder", "full folder"])
@pytest.mark.parametrize("kind", ["file", "folder"])
def test_nothing_is_overwritten(
    tmp_path: Path, rename: Callable[..., None], kind: str, there: str
) -> None:
    """Neither an empty folder nor a file."""
    source, target = tmp_path / "a", tmp_path / "b"
    make(source, kind)
    make(target, there)
    with pytest.raises(FileExistsError):
        rename(str(source), str(target))
    assert source.exists()
    assert target.is_file() == (there == "file")


@pytest.mark.parametrize("there", ["file", "full folder"])
def test_a_name_that_is_taken_just_before_a_portable_rename_is_not_overwritten(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, there: str
) -> None:
    source, target = tmp_path / "a", tmp_path / "b"
    make(source, "folder")
    real_rename = os.rename

    def rename_too_late(old: str, new: str) -> None:
        make(target, there)
        real_rename(old, new)

    monkeypatch.setattr(renaming, "_RENAMEAT2", None)
    monkeypatch.setattr(os, "rename", rename_too_late)
    with pytest.raises(FileExistsError):
        rename_exclusively(str(source), str(target))
    assert source.exists()


def test_a_disk_error_is_raised_and_not_hidden_by_a_portable_rename(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*arguments: Any) -> int:
        ctypes.set_errno(errno.EIO)
        return -1

    make(tmp_path / "a", "file")
    monkeypatch.setattr(renaming, "_RENAMEAT2", fail)
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        rename_exclusively(str(tmp_path / "a"), str(tmp_path / "b"))
    assert os.listdir(tmp_path) == ["a"]


@pytest.mark.parametrize(
    ("missing", "kind"), [("source", ""), ("folder", "file"), ("folder", "folder")]
)
def test_what_is_missing_is_said(
    tmp_path: Path, rename: Callable[..., None], missing: str, kind: str
) -> None:
    """The source, or the folder to move to."""
    if missing == "folder":
        make(tmp_path / "a", kind)
    target = tmp_path / ("b" if missing == "source" else "none/b")
    with pytest.raises(FileNotFoundError):
        rename(str(tmp_path / "a"), str(target))


def make(path: Path, kind: str) -> None:
    """A file or folder."""
    if kind == "file":
        path.write_text("x")
    else:
        path.mkdir()
        if kind == "full folder":
            (path / "x").write_text("x")
