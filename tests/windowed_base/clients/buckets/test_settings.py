"""Where credentials come from: options, then variables, then files, and nowhere else."""

import json
import os
import shlex
import sys

import pytest

from windowed_base.clients.buckets import object_store
from windowed_base.clients.buckets.object_store import ObjectPlace
from windowed_base.messages.errors import NoCloudCredentials
from windowlog.storage import ObjectStorage

AZURE = "abfss://container@account.dfs.core.windows.net/log"


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    """A user without any cloud settings."""
    for name in list(os.environ):
        if name.startswith(("AWS_", "GOOGLE_", "CLOUDSDK_", "AZURE_", "WINDOWED_INSTANCE")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".aws").mkdir()
    return tmp_path


@pytest.fixture
def clients(monkeypatch):
    """The logins for which a client was wanted. None is made, so no request can leave."""
    logins = []
    monkeypatch.setattr(object_store, "open_store", lambda login, retries: logins.append(login))
    return logins


def keys(s3, secret=None):
    secret = secret or s3.secret_access_key
    return f"aws_access_key_id = {s3.access_key_id}\naws_secret_access_key = {secret}\n"


def works(s3, **options):
    """Tell whether the real server accepts the login."""
    storage = ObjectStorage(f"s3://{s3.bucket}/nothing", storage_options=options)
    # Never let a mistake in the lookup send the request elsewhere.
    assert storage._place.login()["config"]["endpoint"] == s3.endpoint
    return storage.list() == []


def set_variables(monkeypatch, variables):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)


def test_options_win_over_all_variables(s3, monkeypatch):
    wrong = {"AWS_SECRET_ACCESS_KEY": "wrong", "AWS_SESSION_TOKEN": "wrong", "AWS_PROFILE": "none"}
    elsewhere = dict.fromkeys(("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"), f"{s3.endpoint}/x/y")
    set_variables(monkeypatch, s3.environment() | wrong | elsewhere)
    s3_options = s3.storage_options
    ObjectStorage(f"s3://{s3.bucket}/options", storage_options=s3_options).create("record", b"")
    assert works(s3, **s3_options)


def test_options_may_have_the_names_of_the_variables(s3):
    names = s3.environment()
    del names["AWS_EC2_METADATA_DISABLED"]
    assert works(s3, **names)


def test_variables_win_over_the_profile(s3, home, monkeypatch):
    (home / ".aws" / "credentials").write_text(f"[default]\n{keys(s3, 'wrong')}")
    set_variables(monkeypatch, s3.environment())
    assert works(s3)


def test_the_default_profile_gives_keys_and_endpoint(s3, home):
    (home / ".aws" / "credentials").write_text(f"[default]\n{keys(s3)}")
    (home / ".aws" / "config").write_text(f"[default]\nendpoint_url = {s3.endpoint}\n")
    assert works(s3)


def test_a_profile_is_chosen_by_variable_or_option(s3, home, monkeypatch):
    text = f"[default]\n{keys(s3, 'wrong')}[profile etl]\n{keys(s3)}endpoint_url = {s3.endpoint}\n"
    (home / "other").write_text(text)
    set_variables(monkeypatch, {"AWS_CONFIG_FILE": str(home / "other"), "AWS_PROFILE": "etl"})
    assert works(s3)
    wrong = {"AWS_PROFILE": "default", "AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"}
    set_variables(monkeypatch, wrong)
    assert works(s3, profile="etl")


def test_a_profile_may_get_its_keys_from_a_program(s3, home):
    answer = {
        "Version": 1,
        "AccessKeyId": s3.access_key_id,
        "SecretAccessKey": s3.secret_access_key,
    }
    command = shlex.join(["echo", json.dumps(answer)])
    (home / ".aws" / "config").write_text(f"[default]\ncredential_process = {command}\n")
    assert works(s3, endpoint=s3.endpoint)


def test_a_profile_with_a_role_asks_the_aws_command_with_metadata_off(home, monkeypatch, clients):
    answer = '{"AccessKeyId": "%s", "SecretAccessKey": "%s", "SessionToken": "t"}'
    (home / "aws").write_text(f"#!/bin/sh\nprintf '{answer}' \"$*\" $AWS_EC2_METADATA_DISABLED\n")
    (home / "aws").chmod(0o755)
    monkeypatch.setenv("PATH", str(home))
    monkeypatch.delenv("AWS_EC2_METADATA_DISABLED")
    (home / ".aws" / "config").write_text("[default]\nrole_arn = some\nregion = eu-west-1\n")
    assert ObjectPlace("s3://bucket").login()["config"] == {
        "access_key_id": "configure export-credentials --profile default",
        "secret_access_key": "true",
        "session_token": "t",
        "region": "eu-west-1",
    }


@pytest.mark.parametrize(
    ("config", "message"),
    [
        ("[default]\n", "the profile 'etl' is in neither"),
        ("hidden\n", "is not a valid INI file"),
        ("[profile etl]\ncredential_process = /no/program hidden", "cannot be started"),
        ("[profile etl]\ncredential_process = echo hidden", "did not print them as JSON"),
        (f"[profile etl]\ncredential_process = {sys.executable} -c exit('no')", "which failed"),
    ],
)
def test_an_unusable_profile_is_explained_without_its_text(home, clients, config, message):
    (home / ".aws" / "config").write_text(config)
    with pytest.raises(NoCloudCredentials, match=message) as raised:
        ObjectPlace("s3://bucket", {"profile": "etl"}).login()
    assert "hidden" not in str(raised.value)


@pytest.mark.parametrize(
    ("url", "variables", "named"),
    [
        ("s3://bucket/log", {}, "AWS_ACCESS_KEY_ID"),
        ("s3://bucket/log", {"AWS_ACCESS_KEY_ID": "half"}, "AWS_SECRET_ACCESS_KEY"),
        ("s3://bucket/log", {"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}, "~/.aws"),
        ("gs://bucket/log", {}, "GOOGLE_APPLICATION_CREDENTIALS"),
        (AZURE, {}, "AZURE_STORAGE_KEY"),
        (AZURE, {"AZURE_CLIENT_ID": "managed", "AZURE_USE_AZURE_CLI": "false"}, "az login"),
    ],
)
def test_without_credentials_no_client_is_made(monkeypatch, clients, url, variables, named):
    """Only a client could ask a metadata address."""
    set_variables(monkeypatch, variables)
    with pytest.raises(NoCloudCredentials, match=f"{named}.*WINDOWED_INSTANCE_CREDENTIALS"):
        ObjectPlace(url).login()
    assert clients == []


@pytest.mark.parametrize("url", ["s3://bucket", "gs://bucket", AZURE])
def test_the_role_of_the_machine_is_used_on_request(monkeypatch, clients, url):
    ObjectPlace(url, {"instance_credentials": True}).login()
    monkeypatch.setenv("WINDOWED_INSTANCE_CREDENTIALS", "true")
    ObjectPlace(url).login()
    assert ["instance_credentials" in login["config"] for login in clients] == [False, False]


def test_a_google_key_file_is_read_for_the_executors(home, monkeypatch, clients):
    text = '{"type": "service_account"}'
    (home / "key.json").write_text(text)
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(home / "key.json"))
    assert ObjectPlace("gs://bucket").login()["config"] == {"service_account_key": text}
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", '{"private_key": "hidden"}')
    with pytest.raises(
        NoCloudCredentials, match=": GOOGLE_APPLICATION_CREDENTIALS is not the path"
    ):
        ObjectPlace("gs://bucket").login()


def test_the_login_of_gcloud_is_found(home, clients):
    path = home / ".config" / "gcloud" / "application_default_credentials.json"
    path.parent.mkdir(parents=True)
    path.write_text('{"type": "authorized_user"}')
    assert ObjectPlace("gs://bucket").login()["config"] == {"application_credentials": str(path)}


def test_an_azure_connection_string_is_understood(monkeypatch, clients):
    text = "DefaultEndpointsProtocol=https;AccountName=shop;AccountKey=bWFkZSB1cA=="
    monkeypatch.setenv("AZURE_STORAGE_CONNECTION_STRING", text)
    config = ObjectPlace("az://container").login()["config"]
    assert config == {"account_name": "shop", "account_key": "bWFkZSB1cA=="}


def test_deltalake_gets_an_endpoint_and_its_own_names(clients):
    options = {"access_key_id": "a", "secret_access_key": "b", "region": "eu-west-1"}
    found = ObjectPlace("s3://bucket", options | {"sse_kms_key_id": "k"}).delta_options()
    assert found["endpoint"] == "https://s3.eu-west-1.amazonaws.com"
    assert found["aws_sse_kms_key_id"] == "k"
    express = ObjectPlace("s3://bucket", options | {"s3_express": True}).delta_options()
    assert "endpoint" not in express
    assert ObjectPlace(AZURE, {"account_key": "a"}).delta_options()["account_name"] == "account"
