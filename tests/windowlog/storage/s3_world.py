"""The S3 server as a client sees it that does not use the kit."""

from obstore.store import S3Store


def client(service, url=None):
    """Return a client for a URL, by default for the whole bucket."""
    url = url or f"s3://{service.bucket}"
    return S3Store.from_url(url, **service.storage_options, client_options={"allow_http": True})


def objects(service, url):
    """Return the bytes of each object below a URL, by relative key."""
    store = client(service, url)
    return {each["path"]: bytes(store.get(each["path"]).bytes()) for each in store.list().collect()}
