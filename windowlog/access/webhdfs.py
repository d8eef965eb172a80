"""WebHdfs: a client of one HDFS with one or more name nodes, over the package `hdfs`."""

from __future__ import annotations

import http.client
import importlib.util
import math
import os
import socket
import ssl
import time
from collections.abc import Callable, Iterator, Mapping
from getpass import getuser
from typing import Any
from urllib.parse import parse_qsl, quote, urlsplit

from windowlog.access.hdfs_path import HdfsPlace
from windowlog.errors import TOLD_S, StorageUnsuitable, tell

# ----------------------------------------------------------------------------
# What a failure below HTTP means, where certificates and encryption meet. No I/O.

# OpenSSL's numbers: what a certificate is refused for, beside that nobody vouches for it.
_NOT_YET_OR_NO_MORE = {9, 10}
_OTHER_NAME = {62, 64}
# How OpenSSL's versions call an answer that is not encrypted.
_PLAIN = {"HTTP_REQUEST", "RECORD_LAYER_FAILURE", "UNKNOWN_PROTOCOL", "WRONG_VERSION_NUMBER"}
# An alert of TLS 1.x.
_ALERT = "\x15\x03"


def tls_reason(cause: BaseException, node: str) -> tuple[str, str] | None:
    """(kind, reason) of a refusal; None where it is about something else."""
    if isinstance(cause, ssl.SSLCertVerificationError):
        reason = f"the certificate of {node} is refused ({cause.verify_message.rstrip('.')})"
        if cause.verify_code in _OTHER_NAME:
            return "SSL name", reason
        return "SSL time" if cause.verify_code in _NOT_YET_OR_NO_MORE else "SSL", reason
    # One that OpenSSL has not made itself has no such attribute.
    if isinstance(cause, ssl.SSLError) and getattr(cause, "reason", None) in _PLAIN:
        return "SSL scheme", f"{node} does not speak https"
    if isinstance(cause, http.client.BadStatusLine) and str(cause).startswith(_ALERT):
        return "SSL scheme", f"{node} accepts only https"
    return None


# ----------------------------------------------------------------------------
# What an answer of WebHDFS means, and what it means that there is none. No I/O.
#
# Three outcomes beside success, told apart because a caller does something else after each:
#
#     Refusal      the server said no: nothing was done, and asking again gives the same answer
#     Unavailable  nothing was done, and another name node, or a later moment, may say something
#     else
#     Unanswered   the request may have taken effect, now or a little later: look before you ask
#     again

# Said before anything is done: the other name node is active, or this one takes no changes yet.
_NOT_NOW = {"RetriableException", "SafeModeException", "StandbyException"}
# Said when something between the servers went wrong, at an unknown moment.
_UNSURE = {
    "BlockMissingException",
    "ClosedChannelException",
    "ConnectException",
    "EOFException",
    "IOException",
    "InterruptedIOException",
    "LeaseExpiredException",
    "NoRouteToHostException",
    "NotReplicatedYetException",
    "SocketException",
    "SocketTimeoutException",
}
# How a name node falls over a text that is no token: before it has done anything.
_GARBLED = {"IndexOutOfBoundsException", "NegativeArraySizeException"}
# What is wrong with a token stands behind all that is in it.
_LENGTH_MAX = 500
# What a name node's other port says to whoever speaks HTTP.
_IPC = "Hadoop IPC port"
# Parts of reasons, by which a person is told what to look at.
NAME_UNKNOWN = "its host name cannot be resolved"
NOT_WEBHDFS = "that is not a WebHDFS response"


class _Outcome(Exception):
    """`reason` is for messages and has no secret in it: a URL with its token never gets here."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class Refusal(_Outcome):
    """The server's no; `kind` is the short name of its Java exception, or HTTP and the status."""

    def __init__(self, kind: str, reason: str) -> None:
        super().__init__(reason)
        self.kind = kind


class Unavailable(_Outcome):
    """Nothing was done: not reached, standby, in safe mode, starting."""


class Unanswered(_Outcome):
    """The request may have been carried out, or may still be."""


def outcome_of_response(response: Any, node: str) -> Exception | None:
    """None for success; else what the answer means. `response` is one of the package requests."""
    if response.status_code < 400:
        return None
    said = _remote_exception(response)
    if said is None:
        if response.status_code in (401, 403):
            return Refusal(f"HTTP {response.status_code}", _shut_out(response, node))
        if _IPC in response.text:
            reason = f"{node} is the port for Spark's hdfs://, not the web port"
            return Refusal("IPC port", reason)
        # A web server that is starting, or stopping, or is none of HDFS.
        return Unanswered(f"{node} sent an HTTP {response.status_code} {NOT_WEBHDFS}")
    kind, message = said
    if kind in _GARBLED and "delegation=" in (response.url or ""):
        return Refusal("InvalidToken", f"{node} cannot read the delegation token ({kind})")
    if kind in _NOT_NOW:
        return Unavailable(f"{node}: {message}")
    if kind in _UNSURE or response.status_code >= 500:
        return Unanswered(f"{node}: {message}")
    return Refusal(kind, message)


def _shut_out(response: Any, node: str) -> str:
    if "negotiate" in response.headers.get("www-authenticate", "").lower():
        return f"{node} requires a valid Kerberos ticket or a delegation token"
    return f"{node} denies access to this user"


def _remote_exception(response: Any) -> tuple[str, str] | None:
    """(kind, the first line of its message), or None where the answer is something else."""
    try:
        said = response.json()["RemoteException"]
        kind = str(said["exception"]).rpartition("$")[2]
        # Some exceptions carry the server's whole stack in their message, and some have none.
        lines = str(said["message"] or "").strip().splitlines() or [f"{kind}, no reason given"]
        return kind, lines[0][:_LENGTH_MAX]
    except (ValueError, KeyError, TypeError):
        return None


def outcome_of_failure(failure: Exception, node: str, timeout_s: float) -> Exception:
    """What an exception of the package requests means. Its own text is not used: it has the URL,
    and with it the token."""
    import requests

    causes = list(_causes(failure))
    for cause in causes:
        found = tls_reason(cause, node)
        if found is not None:
            return Refusal(*found)
    names = {type(cause).__name__ for cause in causes}
    if isinstance(failure, requests.exceptions.ConnectTimeout) or names & {
        "ConnectTimeoutError",
        "NameResolutionError",
        "NewConnectionError",
    }:
        return Unavailable(f"{node} cannot be reached ({_why(causes)})")
    if isinstance(failure, requests.exceptions.Timeout) or "ReadTimeoutError" in names:
        return Unanswered(f"{node} has not answered within {timeout_s:g} s")
    return Unanswered(f"the connection to {node} broke ({_why(causes)})")


def _causes(failure: BaseException | None) -> Iterator[BaseException]:
    """The exception and those that it stands for, outermost first; the wrappings of requests and
    urllib3 keep theirs in `args` and `reason`."""
    seen: set[int] = set()
    waiting = [failure]
    while waiting:
        one = waiting.pop(0)
        if not isinstance(one, BaseException) or id(one) in seen:
            continue
        seen.add(id(one))
        yield one
        waiting += [*one.args, getattr(one, "reason", None), one.__cause__, one.__context__]


def _why(causes: list[BaseException]) -> str:
    for cause in causes:
        if isinstance(cause, socket.gaierror):
            return NAME_UNKNOWN
        if isinstance(cause, OSError) and cause.strerror:
            return cause.strerror
    return type(causes[-1]).__name__


# ----------------------------------------------------------------------------
# Who we are to an HDFS: a name, a token or a ticket; and whom we believe that it is one.

# A connection to a machine that is there takes milliseconds; one that is not there says nothing.
CONNECT_S_MAX = 5.0


def need_packages(place: HdfsPlace) -> None:
    """StorageUnsuitable where one is not installed."""
    _need_package("hdfs", place, "hdfs")
    if place.kerberos:
        _need_package("requests_kerberos", place, "hdfs,kerberos")


def log_in(place: HdfsPlace, number: int) -> Any:
    """The package's client for one name node. Refusal where `ca_file` cannot be used."""
    _check_authority(place)
    import hdfs
    import requests

    session = requests.Session()
    # Else the length that is promised would be that of compressed bytes.
    session.headers["Accept-Encoding"] = "identity"
    common = {
        "url": place.base(number),
        "timeout": (min(CONNECT_S_MAX, place.timeout_s), place.timeout_s),
        "session": session,
    }
    if place.kerberos:
        from hdfs.ext.kerberos import KerberosClient

        return KerberosClient(**common)
    if place.token is not None:
        return hdfs.TokenClient(token=place.token, **common)
    return hdfs.InsecureClient(user=user_of(place), **common)


def user_of(place: HdfsPlace) -> str:
    """Who we are, where the cluster trusts names."""
    return place.user or os.environ.get("HADOOP_USER_NAME") or getuser()


def _check_authority(place: HdfsPlace) -> None:
    """The HTTP library would say that the connection broke."""
    if place.ca_file is None or not place.base(0).startswith("https:"):
        return
    kind = "capath" if os.path.isdir(place.ca_file) else "cafile"
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(**{kind: place.ca_file})
    except OSError as error:
        # Of a file that has no certificate, OpenSSL says why.
        why = "it holds no certificate" if isinstance(error, ssl.SSLError) else error.strerror
        raise Refusal("SSL file", f"{place.ca_file} cannot be used ({why})") from None


def _need_package(package: str, place: HdfsPlace, extra: str) -> None:
    if importlib.util.find_spec(package) is None:
        raise StorageUnsuitable(
            where=place.text,
            reason=f"the Python package {package} is not installed",
            remedy=f"Install it: pip install 'windowed-connectors[{extra}]'.",
        )


# ----------------------------------------------------------------------------
# What tells a proxy that speaks WebHDFS from a name node. No I/O.


def proxy_refusal(node: str) -> Refusal:
    """HttpFS, or whatever else carries files itself: it does not know `renameoptions`, and says
    200 where it has not renamed."""
    return Refusal("proxy", f"{node} is not a name node, but HttpFS or another proxy")


def is_proxy_response(response: Any, verb: str) -> bool:
    """Does an answer to CREATE, OPEN or GETFILECHECKSUM show a proxy?"""
    location = response.headers.get("location", "")
    if not location:
        # A creation that leads nowhere is no name node's answer either, but may be half of one.
        return verb != "CREATE"
    return dict(parse_qsl(urlsplit(location).query)).get("data") == "true"


# ----------------------------------------------------------------------------
# WebHdfs: a client of one HDFS with one or more name nodes, over the package `hdfs`.
#
# Of that package we use one client for each name node: who we are, Kerberos, connections. Which
# name node is asked, and what is repeated, is decided here: the package repeats a creation or a
# rename blindly on the next name node, though the first one may have carried it out.

# Between two rounds over the name nodes: short at first, for a connection that only broke.
PAUSE_S_MIN = 0.05
PAUSE_S_MAX = 2.0
# Each block is on its disk, not only in memory, before its file counts as written; so this does not
# rest on how the cluster is set up (dfs.datanode.synconclose).
_DURABLE = "CREATE,SYNC_BLOCK"
# What is not named here is a GET.
_METHODS = dict.fromkeys(("CREATE", "MKDIRS", "RENAME", "SETTIMES"), "PUT") | {"DELETE": "DELETE"}


class WebHdfs:
    """The verbs of WebHDFS, asked until there is an answer or `patience_s` has passed.

    Raises Refusal, Unavailable or Unanswered. `repeat=False` is for what must not be done twice:
    then the first Unanswered is raised, after which the caller looks. The name node that answered
    last is asked first. Creating the object touches nothing; use from one thread. `say` is told
    once of each wait of some seconds. `clock` and `sleep` are for tests. StorageUnsuitable where
    the package hdfs is not installed.
    """

    def __init__(
        self,
        place: HdfsPlace,
        clock: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
        say: Callable[[str], None] = tell,
    ) -> None:
        need_packages(place)
        self._place = place
        self._clock = clock
        self._sleep = sleep
        self._tell = say
        self._first = 0
        self._clients: dict[int, Any] = {}
        self._process_id = os.getpid()

    def ask(self, verb: str, path: str, *, repeat: bool = True, **options: str) -> Any:
        """The JSON of the name node's answer, None where it has none."""
        return self._persist(lambda number: self._json(number, verb, path, options), repeat)

    def status(self, path: str) -> Any:
        """What the name node knows of a file or folder; None if there is none."""
        try:
            return self.ask("GETFILESTATUS", path)["FileStatus"]
        except Refusal as refusal:
            if refusal.kind == "FileNotFoundException":
                return None
            raise

    def move(self, path: str, new_path: str) -> None:
        """Rename once, never over anything. Unanswered: look where it is."""
        options = {"destination": new_path, "renameoptions": "NONE"}
        answer = self.ask("RENAME", path, repeat=False, **options)
        if answer is not None:
            # A name node says nothing to these options; who says {"boolean": …} has not read them.
            raise proxy_refusal(self._place.name_nodes[self._first])

    def write(self, path: str, data: bytes) -> None:
        """A new file with `data`, durable, in folders that are made where they are missing.

        Unanswered: there may be a file, whole or in part; use another path then."""
        silent: list[str] = []
        self._persist(lambda number: self._write(number, path, data, silent), repeat=False)

    def read(self, path: str, offset: int = 0, length: int | None = None) -> bytes:
        """A file's bytes from `offset` on, all of them or at most `length`; never fewer than
        there are, without an error."""
        options = {"offset": str(offset)} | ({} if length is None else {"length": str(length)})
        silent: list[str] = []
        data: bytes = self._persist(lambda n: self._read(n, path, options, silent), repeat=True)
        return data

    def checksum(self, path: str) -> dict[str, Any]:
        """A file's `algorithm`, `bytes` and `length`, as HDFS tells files apart."""
        silent: list[str] = []
        found = self._persist(lambda n: self._checksum(n, path, silent), repeat=True)
        answer: dict[str, Any] = found["FileChecksum"]
        return answer

    def attempts(self) -> Iterator[None]:
        """One after the other with growing pauses, until `patience_s` has passed: for a caller who
        looks, and then tries again in another way."""
        limit = self._clock() + self._place.patience_s
        pause_s = PAUSE_S_MIN
        while True:
            yield
            if self._clock() + pause_s > limit:
                return
            self._sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_S_MAX)

    def close(self) -> None:
        """Let go of the connections. The next call makes new ones."""
        clients, self._clients = self._clients, {}
        if self._process_id == os.getpid():
            for client in clients.values():
                client._session.close()

    def _persist(self, attempt: Callable[[int], Any], repeat: bool) -> Any:
        failures: dict[int, Exception] = {}
        told_s = self._clock() + TOLD_S
        for _ in self.attempts():
            if failures and self._clock() >= told_s:
                told_s = math.inf
                why = "; ".join(map(str, failures.values()))
                self._tell(f"waiting up to {self._place.patience_s:g} s for HDFS: {why}")
            failures.clear()
            while len(failures) < len(self._place.name_nodes):
                number = self._first
                try:
                    return attempt(number)
                except (Unavailable, Unanswered) as failure:
                    failures[number] = failure
                    self._first = (number + 1) % len(self._place.name_nodes)
                    if isinstance(failure, Unanswered) and not repeat:
                        raise
        raise _together([failures[each] for each in sorted(failures)])

    def _json(self, number: int, verb: str, path: str, options: Mapping[str, str]) -> Any:
        response = self._send(number, verb, path, options)
        return _body(response, self._place.name_nodes[number]) if response.content else None

    def _write(self, number: int, path: str, data: bytes, silent: list[str]) -> None:
        options = {"overwrite": "false", "createflag": _DURABLE}
        location = self._data_node(number, "CREATE", path, options, silent)
        self._at_data_node(number, "PUT", location, silent, data)

    def _checksum(self, number: int, path: str, silent: list[str]) -> Any:
        response, node = self._get(number, "GETFILECHECKSUM", path, {}, silent)
        return _body(response, node)

    def _read(self, number: int, path: str, options: Mapping[str, str], silent: list[str]) -> bytes:
        response, node = self._get(number, "OPEN", path, options, silent)
        data: bytes = response.content
        promised = response.headers.get("content-length")
        # Without a length a broken connection looks like the file's end, unless it comes in chunks:
        # their last one is marked. An old HTTP library does not count the bytes itself.
        chunks = response.headers.get("transfer-encoding", "").lower() == "chunked"
        if not chunks and promised != str(len(data)):
            raise Unanswered(f"{node} sent {len(data)} of {promised} bytes")
        return data

    def _get(
        self, number: int, verb: str, path: str, options: Mapping[str, str], silent: list[str]
    ) -> tuple[Any, str]:
        """A data node's answer, and which one it is."""
        location = self._data_node(number, verb, path, options, silent)
        node = urlsplit(location).netloc
        try:
            return self._at_data_node(number, "GET", location, silent), node
        except Refusal as refusal:
            # Only a name node knows what is not there: it says so, or that there is a file.
            if refusal.kind == "FileNotFoundException" and self._is_file(number, path):
                raise Unanswered(f"{node}: {refusal.reason}") from None
            raise

    def _is_file(self, number: int, path: str) -> bool:
        status = self._json(number, "GETFILESTATUS", path, {})["FileStatus"]
        return bool(status["type"] == "FILE")

    def _data_node(
        self, number: int, verb: str, path: str, options: Mapping[str, str], silent: list[str]
    ) -> str:
        """Where the name node sends us; not to data nodes that were silent before."""
        more = {"excludedatanodes": ",".join(silent)} if silent else {}
        try:
            response = self._send(number, verb, path, {**options, **more})
        except Unanswered as failure:
            # Nothing has begun: what the name node does here is to choose. It may have none left.
            silent.clear()
            raise Unavailable(failure.reason) from None
        if is_proxy_response(response, verb):
            raise proxy_refusal(self._place.name_nodes[number])
        location: str = response.headers.get("location", "")
        if not location:
            raise Unavailable(f"{self._place.name_nodes[number]} offers no data node")
        return location

    def _at_data_node(
        self, number: int, method: str, location: str, silent: list[str], data: bytes | None = None
    ) -> Any:
        node = urlsplit(location).netloc
        try:
            return self._request(number, method, location, node, data=data)
        except Unavailable:
            silent += _addresses(node)
            raise

    def _send(self, number: int, verb: str, path: str, options: Mapping[str, str]) -> Any:
        url = f"{self._place.base(number)}/webhdfs/v1{quote(path) or '/'}"
        node = self._place.name_nodes[number]
        params = {"op": verb, **options}
        return self._request(number, _METHODS.get(verb, "GET"), url, node, params=params)

    def _request(self, number: int, method: str, url: str, node: str, **more: Any) -> Any:
        import requests

        if self._place.ca_file is not None:
            # Said of a session, it would yield to the environment's REQUESTS_CA_BUNDLE.
            more["verify"] = self._place.ca_file
        failed: Exception | None
        try:
            response = self._client(number)._request(method, url, allow_redirects=False, **more)
            failed = outcome_of_response(response, node)
        except (requests.exceptions.RequestException, OSError) as failure:
            failed = outcome_of_failure(failure, node, self._place.timeout_s)
        # Raised here, so that no traceback shows the exception with the URL in it.
        if failed is not None:
            raise failed
        return response

    def _client(self, number: int) -> Any:
        if self._process_id != os.getpid():
            # After a fork the connections are the parent's.
            self._clients, self._process_id = {}, os.getpid()
        if number not in self._clients:
            self._clients[number] = log_in(self._place, number)
        return self._clients[number]


def _body(response: Any, node: str) -> Any:
    try:
        return response.json()
    except ValueError:
        raise Unanswered(f"the response of {node} is incomplete") from None


def _addresses(node: str) -> list[str]:
    """The addresses of HOST:PORT: a name node knows data nodes to leave out by these alone."""
    try:
        return socket.gethostbyname_ex(node.rpartition(":")[0])[2]
    except OSError:
        return []


def _together(failures: list[Exception]) -> Exception:
    """One outcome for a round in which no name node helped. It may have taken effect if it may have
    on any of them."""
    reason = "; ".join(dict.fromkeys(str(failure) for failure in failures))
    unsure = any(isinstance(failure, Unanswered) for failure in failures)
    return Unanswered(reason) if unsure else Unavailable(reason)


# ----------------------------------------------------------------------------
# A rename on HDFS whose answers may be lost.

TAKEN = "FileAlreadyExistsException"


def move_surely(web: WebHdfs, path: str, new_path: str, number: int) -> Refusal | None:
    """Rename file or folder `number`, over nothing. None once it is done, else why it is refused:
    kind TAKEN where something stands at `new_path`. Unanswered, Unavailable.

    The number, which it keeps under every name, tells whether a rename whose answer was lost has
    come to pass."""
    for _ in web.attempts():
        refused: Refusal | None = None
        try:
            web.move(path, new_path)
            return None
        except Unanswered as failure:
            last = failure
        except Refusal as refusal:
            refused = refusal
        # Also after a refusal: an answer may have been lost before.
        there = web.status(new_path)
        if there is not None and there["fileId"] == number and path != new_path:
            return None
        if there is not None and refused is None:
            # Of a file and a folder HDFS says so in words that may as well mean a fault.
            refused = Refusal(TAKEN, f"{new_path} already exists")
        if refused is not None:
            return refused
    raise last
