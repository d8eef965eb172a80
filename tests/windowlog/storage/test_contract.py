"""Every storage passes the contract."""

from __future__ import annotations

from pathlib import Path

import pytest

from windowed.testing.faults import Fault, FaultyStorage, ForgetfulStorage
from windowed.testing.storage_contract import StorageContract
from windowed_base.contracts import Storage
from windowlog.storage import LocalStorage, MemoryStorage, MirroredStorage


class TestLocalStorage(StorageContract):
    """Files on a disk."""

    @pytest.fixture
    def storage(self, tmp_path: Path) -> Storage:
        """A folder that does not exist yet."""
        return LocalStorage(tmp_path / "state" / "log")

    def another(self, storage: Storage) -> Storage:
        """The same folder, opened again."""
        return LocalStorage(storage.describe())


class TestMemoryStorage(StorageContract):
    """The model."""

    @pytest.fixture
    def storage(self) -> Storage:
        """Nothing yet."""
        return MemoryStorage()

    def another(self, storage: Storage) -> Storage:
        """Memory cannot be opened a second time."""
        return storage


class TestForgetfulStorage(StorageContract):
    """As long as the power is on."""

    @pytest.fixture
    def storage(self) -> Storage:
        """Nothing yet."""
        return ForgetfulStorage()

    def another(self, storage: Storage) -> Storage:
        """Memory cannot be opened a second time."""
        return storage


class TestFaultyStorageWithoutFault(StorageContract):
    """A fault that is never reached changes nothing."""

    @pytest.fixture
    def storage(self) -> Storage:
        """Its fault is far away."""
        return FaultyStorage(MemoryStorage(), Fault(1_000_000))

    def another(self, storage: Storage) -> Storage:
        """Memory cannot be opened a second time."""
        return storage


@pytest.mark.parametrize("required", [True, False], ids=["required", "not required"])
class TestTwoFolders(StorageContract):
    """A folder, and another one as its mirror."""

    @pytest.fixture
    def storage(self, tmp_path: Path, required: bool) -> Storage:
        """Folders that do not exist yet."""
        near, far = LocalStorage(tmp_path / "state" / "log"), LocalStorage(tmp_path / "far")
        return MirroredStorage(near, far, required=required)

    def another(self, storage: Storage) -> Storage:
        """The same folders, opened again."""
        assert isinstance(storage, MirroredStorage)
        near, far = LocalStorage(storage.local.describe()), LocalStorage(storage.mirror.describe())
        return MirroredStorage(near, far, required=storage.required)


@pytest.mark.parametrize("required", [True, False], ids=["required", "not required"])
class TestTwoMemories(StorageContract):
    """The model, twice."""

    @pytest.fixture
    def storage(self, required: bool) -> Storage:
        """Nothing yet."""
        memory = MemoryStorage()
        near, far = memory.within("near"), memory.within("far")
        return MirroredStorage(near, far, required=required)

    def another(self, storage: Storage) -> Storage:
        """The same memories, opened again."""
        assert isinstance(storage, MirroredStorage)
        return MirroredStorage(storage.local, storage.mirror, required=storage.required)
