"""Waits are visible and limited, and end when their run is stopped."""

import threading
import time

import pytest

from tests.sleeps import instead_of_sleep
from windowed_base.messages.caller import calling
from windowed_base.messages.waits import ConnectionSilent, Stopped, Wait, Waits
from windowed_base.retries.retry import Backoff, RetryPolicy
from windowed_base.retries.waiting import call_abandonable, pause


@pytest.fixture
def waits():
    waits = Waits(threading.Event())
    with calling(waits=waits):
        yield waits


@pytest.fixture
def answer():
    answer = threading.Event()
    yield answer
    answer.set()


def test_a_stop_ends_a_long_pause(waits, monkeypatch):
    slept = []
    instead_of_sleep(monkeypatch, lambda seconds: (slept.append(seconds), waits.stop.set()))
    with pytest.raises(Stopped):
        pause(3600)
    assert slept == [1]


def test_a_stopped_run_still_retries_for_a_moment(waits, monkeypatch):
    slept = []
    instead_of_sleep(monkeypatch, slept.append)
    waits.stop.set()
    backoff = Backoff(3600)
    with pytest.raises(Stopped):
        all(backoff.wait("it is locked") for _ in range(99))
    assert 1 < sum(slept) < 2


def test_after_a_stop_the_failed_attempts_count_as_waiting_too(waits):
    slow = Wait("the shop", "it is unreachable", since_s=time.monotonic() - 3)
    waits.note_failure(slow)
    waits.stop.set()
    with pytest.raises(Stopped):
        waits.note_failure(slow)


def test_a_repeated_request_shows_until_the_run_makes_progress(waits):
    Backoff(9, "the shop", sleep=lambda seconds: None).wait("it is locked")
    assert (waits.longest().what, waits.longest().reason) == ("the shop", "it is locked")
    waits.note_progress()
    assert waits.longest() is None


def test_a_silent_call_is_given_up_after_the_policys_time(answer):
    with RetryPolicy(silence_timeout_s=0.05).applied(), pytest.raises(ConnectionSilent):
        call_abandonable(lambda: answer.wait(30), "the shop")


@pytest.mark.parametrize(("own_s", "limit_s"), [(None, 300), (100, 100), (500, 500)])
def test_a_clients_own_limit_takes_the_place_of_the_runs(waits, answer, own_s, limit_s):
    waits.silence_timeout_s = 300
    silences_s = []

    def let_200_seconds_pass(wait):
        wait.since_s -= 200
        silences_s.append(200)
        return False

    with pytest.raises(ConnectionSilent, match=f"no answer for {limit_s} s"):
        call_abandonable(lambda: answer.wait(30), "the shop", let_200_seconds_pass, timeout_s=own_s)
    assert sum(silences_s) == limit_s + 100


def test_a_stop_ends_a_silent_call(waits, answer, monkeypatch):
    monkeypatch.setattr("windowed_base.messages.waits.STOP_GRACE_S", 0)
    waits.stop.set()
    with pytest.raises(Stopped):
        call_abandonable(lambda: answer.wait(30), "the shop")
    assert waits.longest() is None


def test_a_call_with_signs_of_life_goes_on_and_shows(waits, answer):
    waits.silence_timeout_s = 0.25
    shown = []

    def is_alive(wait):
        shown.append(waits.longest().what)
        if len(shown) == 4:
            answer.set()
        return True

    assert call_abandonable(lambda: answer.wait(30), "the shop", is_alive) is True
    assert set(shown) == {"the shop"}


def test_a_calls_error_reaches_its_caller():
    with pytest.raises(ZeroDivisionError):
        call_abandonable(lambda: 1 // 0, "the shop")
