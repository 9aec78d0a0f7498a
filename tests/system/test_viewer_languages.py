"""The viewer in a German browser, by link and through the guest's own node."""

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from consensus.signing import verify
from node.sharing.connections.guest_list import ENDED
from node.sharing.guest.link_guest import LinkVisit
from node.sharing.policies.policy import UNRESTRICTED
from pipeline.proofs.manifest import consent
from pipeline.proofs.policy import policy_digest, sign_policy
from tests.browser import BY_ID, browser
from tests.node.sharing.desktop_harness import KEYS, NETWORK
from tests.node.sharing.linked import OWNER, linked_desktop
from tests.system.accessibility import check_page, zoomed
from tests.system.link_guest import Screen
from tools.viewer_texts import viewer_texts

pytestmark = pytest.mark.system

POLICY = replace(UNRESTRICTED, rights=("keyboard", "mouse"), covered=("<b>Bank",))
NOTICE = [
    "Gästen kann erlaubt werden: Tastatur, Maus.",
    "Nie erlaubt: Einfügen, Kopieren, Hochladen, Herunterladen, Ton.",
    (
        "Von der Richtlinie selbst gewährt: nichts. "
        "Der Eigentümer kann Rechte in ihren Grenzen ändern, auch bevor ein Gast beitritt."
    ),
    'Fenster, die mit Streifen verdeckt werden: "<b>Bank".',
]
WAITING = "Warten, bis der Eigentümer Sie einlässt"
SAME_IN_GERMAN = {"Alt", "Super", "Esc", "Link", "Chat", "Video", "Decoder", "http://….onion/#…"}
PHONE = 360, 700
TOOL_TOPS = "return [...document.querySelectorAll('.tools button:not([hidden])')].map(one => one.offsetTop)"
ALL_TEXTS = """return [...document.querySelectorAll(":not(noscript, script, style)")].flatMap(one => [
  ...[...one.childNodes].filter(node => node instanceof Text).map(node => node.data.trim()),
  ...[...one.attributes].filter(({name}) => /label$|title|placeholder|empty/.test(name)).map(({value}) => value)])"""


@asynccontextmanager
async def german_guest():
    """Yield a desktop with a policy and an archive, and a browser that prefers French and Austrian German."""
    signed = sign_policy(POLICY, OWNER, NETWORK)
    async with (
        linked_desktop(asks=True, policy=POLICY, signed=signed, archives=("Büro",)) as stage,
        browser("chromium") as page,
        trio.open_nursery() as nursery,
    ):
        stage.desk.opening = replace(stage.desk.opening, policy=policy_digest(POLICY, NETWORK))
        agent = await page.run("return navigator.userAgent")
        await page.devtools("Emulation.setUserAgentOverride", userAgent=agent, acceptLanguage="fr,de-AT,en")
        nursery.start_soon(Screen(stage).run)
        yield stage, page, nursery
        nursery.cancel_scope.cancel()


async def check_notice(page):
    await page.says("Ich stimme zu")
    assert await page.run(f"{BY_ID} return [...$('rules').children].map(one => one.textContent)") == NOTICE
    unsigned = await page.run(f"{BY_ID} return $('unsigned').innerText")
    assert "was Ihre Signatur nicht umfasst" in unsigned
    assert "an das Archiv „Büro“" in unsigned


async def admit_and_check_signature(stage, page):
    """The participant that the manifest names has signed the policy behind the German notice, and no other."""
    (guest,) = stage.desk.guest_list.waiting
    stage.desk.admit(guest)
    await page.says("nur Ansicht")
    (participant,), of = stage.participants, stage.desk.opening
    notices = [consent(of.session, policy_digest(one, NETWORK), of.started) for one in (POLICY, UNRESTRICTED)]
    assert [verify(participant.key, participant.signature, "consent", NETWORK, one) for one in notices] == [True, False]


async def check_at_both_sizes(page, words):
    await check_page(page, words)
    async with zoomed(page):
        await check_page(page, words)


async def test_guest_by_link_reads_german_from_the_consent_to_a_refusal():
    async with german_guest() as (stage, page, _):
        link = stage.link()
        await page.show(link.text())
        await check_notice(page)
        await check_at_both_sizes(page, "Diese Sitzung wird aufgezeichnet")
        await page.press("#agree")
        await check_at_both_sizes(page, WAITING)
        async with zoomed(page):
            code, card = await page.run(
                f"{BY_ID} return ['card-code', 'card'].map(id => $(id).getBoundingClientRect())"
            )
            assert card["top"] <= code["top"] < code["bottom"] <= card["bottom"]
        assert await page.run("return [document.documentElement.lang, document.title]") == [
            "de",
            "Wartet · Lucid-Desktop",
        ]
        await admit_and_check_signature(stage, page)
        stage.desk.allow("keyboard")
        await check_at_both_sizes(page, "erlaubt: Tastatur")
        await page.resize(*PHONE)
        assert len({*await page.run(TOOL_TOPS)}) == 2
        english = {text for text, _ in viewer_texts()}
        assert english & {*await page.run(ALL_TEXTS)} == SAME_IN_GERMAN

        stage.desk.set_recording_state(is_paused=False, missing="a <b>new cause")
        await page.says("es gibt kein Video: a <b>new cause")
        assert await page.run("return document.querySelector('#state [lang=en]').textContent") == "a <b>new cause"

        await page.show("about:blank")
        await page.show(replace(link, secret=bytes(16)).text())
        await check_page(page, "Der Link oder die Einladung wurde schon benutzt oder nicht genau kopiert")


async def test_guest_by_node_reads_the_same_notice_in_german():
    async with german_guest() as (stage, page, nursery):
        connector, printed = stage.connector(stage.link(), KEYS[0]), []
        async with connector.open() as (_, desktop):
            visit = LinkVisit(connector, desktop, printed.append)
        await nursery.start(visit.run)
        await page.show(visit.url)
        await check_notice(page)
        assert "  Guests can be allowed: keyboard, mouse." in printed
        await page.press("#agree")
        await page.says(WAITING)
        await admit_and_check_signature(stage, page)
        await stage.desk.disconnect([*stage.desk.guests], ENDED)
        await page.says("Der Eigentümer des Desktops hat Ihren Besuch beendet.")
