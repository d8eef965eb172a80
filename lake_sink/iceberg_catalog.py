"""Opens an Iceberg catalog with the credentials that the rest of the kit would use."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from typing import Any

from pyiceberg.catalog import Catalog, load_catalog
from pyiceberg.utils.config import Config

from windowlog.access.object_store import ObjectPlace, is_object_url

# pyiceberg's properties for the settings of each cloud.
_PROPERTIES = {
    "s3": {
        "endpoint": "s3.endpoint",
        "region": "s3.region",
        "access_key_id": "s3.access-key-id",
        "secret_access_key": "s3.secret-access-key",
        "session_token": "s3.session-token",
        "skip_signature": "s3.anonymous",
    },
    "gs": {},
    "az": {
        "account_name": "adls.account-name",
        "account_key": "adls.account-key",
        "sas_key": "adls.sas-token",
        "client_id": "adls.client-id",
        "client_secret": "adls.client-secret",
        "tenant_id": "adls.tenant-id",
    },
}
# With any of these, the user has told pyiceberg how to log in.
_OWN_LOGIN = re.compile(
    r"(s3|client)\.(access-key-id|role-arn|profile-name|signer|anonymous)|gcs\.oauth2\.token"
    r"|adls\.(account-key|sas-token|client-id|connection-string|token|credential)|py-io-impl"
)


def open_catalog(settings: Mapping[str, str]) -> Catalog:
    """Load the catalog `settings["name"]`. Other settings override pyiceberg's configuration."""
    config, given = Config(), dict(settings)
    name = given.pop("name", None) or config.get_default_catalog_name()
    known: dict[str, Any] = {**(config.get_catalog_config(name) or {}), **given}
    # A REST catalog knows the warehouse by a name of its own, and hands out credentials itself.
    if known.get("type") != "rest" and not str(known.get("uri")).startswith("http"):
        known |= _for_warehouse(str(known.get("warehouse", "")), known)
    return load_catalog(name, **known)


def _for_warehouse(warehouse: str, known: Mapping[str, object]) -> dict[str, str]:
    if warehouse and ":" not in warehouse:
        # Metadata has the full path of each file, which a relative one would leave to the reader.
        return {"warehouse": os.path.abspath(os.path.expanduser(warehouse))}
    if not is_object_url(warehouse) or any(map(_OWN_LOGIN.match, known)):
        return {}
    # Left to itself, Arrow would ask the machine's metadata address, and AWS for the region.
    place = ObjectPlace(warehouse)
    found = place.login()["config"]
    names = _PROPERTIES[place.cloud]
    return {names[n]: found[n] for n in names.keys() & found.keys() if names[n] not in known}
