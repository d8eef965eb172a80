"""Guard: the points at which a run asks the add-on `ownership`."""

from __future__ import annotations

from file_sink.manifests import Manifest, Staged
from windowed_base.model.values import Json


class Guard:
    """Allows every overwrite and records no claim. It serves only jobs without protection.

    `newest` is the manifest on which the commit depends. Where a method returns None, the next
    manifest keeps the claims of `newest`.
    """

    def judge(self, newest: Manifest | None, staged: Staged) -> None:
        """Raise WouldDelete if a staged overwrite must not be committed."""

    def keep_claim(self, newest: Manifest | None) -> Json:
        """Return the claims for a manifest without rows."""
        return None

    def claim_window(self, newest: Manifest | None) -> Json:
        """Return the claims for the manifest of a window that changes the folder."""
        return None

    def window_held(self) -> None:
        """Say which data from elsewhere the committed window replaces."""
