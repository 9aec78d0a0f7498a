"""The Python API refuses the values that the commands refuse, before it starts or stores anything."""

import pytest
import trio

from node import api
from node.admin_log.unlocked import take_identity
from node.exits import CommandError, UsageError

pytestmark = pytest.mark.component


@pytest.fixture
def home(tmp_path):
    return api.Home(tmp_path / "home")


@pytest.mark.parametrize(
    ("action", "given", "message"),
    [
        (api.record, api.RecordRequest(duration=-1), "duration: '-1'"),
        (api.record, api.RecordRequest(duration=0), "duration: '0' is out of range"),
        (api.record, api.RecordRequest(duration="2s"), "duration must be of type float, not str"),
        (api.record, api.RecordRequest(fps=7.5), "fps must be of type int"),
        (api.record, api.RecordRequest(fps=500), "from 1 to 60"),
        (api.record, api.RecordRequest(chunk_bytes=(10, 1)), "chunk size range"),
        (api.record, api.RecordRequest(sound="dekstop"), "not one of desktop, mic, off"),
        (api.share, api.ShareRequest(fresh=True, duration=-1), "duration: '-1'"),
        (api.share, api.ShareRequest(fresh=True, invitation_lasts=-5), "invitation_lasts"),
        (api.share, api.ShareRequest(fresh=(0, 0)), "not a valid screen size"),
        (api.share, api.ShareRequest(fresh=True, allow=("mose",)), "'mose' is not one of"),
        (api.share, api.ShareRequest(fresh=True, allow=api.Right.MOUSE), r"write \('mouse',\)"),
    ],
)
def test_invalid_recording_request_is_refused(home, action, given, message):
    secrets = api.create_home(home, None)
    before = sorted(home.path.rglob("*"))
    with pytest.raises(UsageError, match=message):
        trio.run(action, home, secrets, given)
    assert sorted(home.path.rglob("*")) == before


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"signer": bytes(32)}, "signer must be of type str"),
        ({"signer": "xyz"}, "names no signer"),
        ({"require": ("singer",)}, "'singer' is not one of"),
        ({"require": "chunks"}, "must be a tuple"),
    ],
)
def test_invalid_verification_request_is_an_error_and_not_a_verdict(home, fields, message):
    with pytest.raises(UsageError, match=message):
        api.verify(api.VerifyRequest("proof.tar", **fields), home)


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda home, keys: api.create_home("archive", None), "home must be of type Home, not str"),
        (lambda home, keys: api.unlock_home(home.path, None), "home must be of type Home"),
        (lambda home, keys: api.export("archive", api.ExportRequest("abcd", "a.tar")), "home must be"),
        (lambda home, keys: api.export(home, "abcd"), "request must be of type ExportRequest"),
        (lambda home, keys: api.verify("a.tar"), "request must be of type VerifyRequest"),
        (lambda home, keys: api.verify(api.VerifyRequest("a.tar"), "archive"), "home must be"),
        (lambda home, keys: trio.run(api.record, home, "a passphrase", api.RecordRequest()), "secrets must be"),
        (lambda home, keys: trio.run(api.share, home, keys, api.RecordRequest()), "of type ShareRequest"),
        (lambda home, keys: trio.run(api.share, home, keys, api.ShareRequest(policy="a.policy")), "of type Policy"),
    ],
)
def test_argument_of_the_wrong_type_is_named(home, call, message):
    with pytest.raises(UsageError, match=message):
        call(home, api.create_home(home, None))


def test_result_is_true_only_if_it_is_ok_and_names_what_is_unmet(home, tmp_path):
    (notes := tmp_path / "notes.txt").write_text("notes")
    recorded = trio.run(api.record, home, api.create_home(home, None), api.RecordRequest(input=notes))
    api.export(home, api.ExportRequest(recorded.session, bundle := tmp_path / "a.tar", with_chunks=True))

    def outcome(**fields):
        result = api.verify(api.VerifyRequest(bundle, **fields), home)
        return bool(result), result.unmet, result.is_trusted

    assert outcome(signer=recorded.signer.hex(), require=("signer", "chunks")) == (True, None, True)
    assert outcome(signer="ab" * 32, require=("chunks", "signer")) == (False, "signer", False)
    assert outcome(signer="ab" * 32) == (True, None, False)
    bundle.write_bytes(bundle.read_bytes()[:1500])
    assert outcome()[0] is False


def test_misspelt_kind_of_page_is_refused(home):
    with pytest.raises(UsageError, match="not one of beside, embedded"):
        api.export(home, api.ExportRequest("abcd", "proof.tar", page="embeded"))


@pytest.mark.parametrize("is_unlocked", [False, True])
def test_keys_of_another_data_directory_are_refused(home, tmp_path, is_unlocked):
    api.create_home(home, "long enough")
    if is_unlocked:
        home.node_id.unlink()  # as after a restore
    else:
        take_identity(home.admin_log)  # as in a new process
    foreign = api.create_home(api.Home(tmp_path / "other"), None)
    before = sorted(home.path.rglob("*"))
    with pytest.raises(UsageError, match="keys belong to another node"):
        trio.run(api.record, home, foreign, api.RecordRequest(input="/dev/null"))
    with pytest.raises(UsageError, match="keys belong to another node"):
        trio.run(api.share, home, foreign, api.ShareRequest(fresh=True, link=False))
    assert sorted(home.path.rglob("*")) == before


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({}, "add request.playable or remove request.playable_passphrase_file"),
        ({"recipients": ("ab" * 32,)}, "or request.recipients"),
        ({"playable": True, "recipients": ("ab" * 32,)}, "or request.recipients"),
    ],
)
def test_passphrase_that_would_not_open_the_bundle_is_refused(home, fields, message):
    with pytest.raises(UsageError, match=message):
        api.export(home, api.ExportRequest("abcd", "proof.tar", playable_passphrase_file="phrase", **fields))


@pytest.mark.parametrize(
    ("action", "given", "ending"),
    [
        (api.record, api.RecordRequest(monitor="1", window="a"), "remove request.monitor or request.window"),
        (api.record, api.RecordRequest(input="a", fps=5, choose_again=True), "request.fps, request.choose_again"),
        (api.record, api.RecordRequest(), "with request.display, or a file with request.input"),
        (api.share, api.ShareRequest(no_sandbox=True), "add request.fresh, or leave request.no_sandbox out"),
    ],
)
def test_errors_name_the_fields_of_the_request(home, monkeypatch, action, given, ending):
    for name in ("DISPLAY", "WAYLAND_DISPLAY"):
        monkeypatch.delenv(name, raising=False)
    with pytest.raises(UsageError, match=f"{ending}$"):
        trio.run(action, home, api.create_home(home, None), given)


def test_errors_name_arguments_and_leave_file_names_alone(home):
    secrets = api.create_home(home, "long enough")
    with pytest.raises(CommandError, match="choose another with the argument home"):
        api.create_home(home, None)
    with pytest.raises(CommandError, match=r"with the argument passphrase$"):
        api.unlock_home(home, None)
    with pytest.raises(CommandError, match="notes --fps 5"):
        trio.run(api.record, home, secrets, api.RecordRequest(input="notes --fps 5"))
    with pytest.raises(CommandError) as refused:
        trio.run(api.record, home, secrets, api.RecordRequest(fps=500))
    assert (refused.value.error_id, refused.value.error_values) == ("invalid_field", {"field": "fps"})


def test_passphrase_is_text_or_bytes_and_long_enough(home):
    with pytest.raises(UsageError, match="too short"):
        api.create_home(home, b"")
    assert not home.path.exists()
    assert api.create_home(home, "gültig genug") == api.unlock_home(home, "gültig genug".encode())


def test_data_directory_may_be_named_by_a_string(tmp_path):
    assert api.Home(str(tmp_path)) == api.Home(tmp_path)


def test_asynchronous_on_invitation_is_refused_instead_of_losing_the_link(home):
    async def on_invitation(_invitation):
        pass

    with pytest.raises(UsageError, match="ordinary function"):
        trio.run(lambda: api.share(home, None, api.ShareRequest(fresh=True), on_invitation=on_invitation))
