"""Consent and the choice of monitors on each version of the desktop portal."""

import pytest

from node.portal_access import token_file
from pipeline.sources.portal.consent import store_token
from tests.desktops.fake import fake_gnome
from tests.desktops.fake.versions import VERSIONS
from tests.system.test_portal import SMALL, User, user

__all__ = ["user"]

pytestmark = pytest.mark.system


@pytest.mark.parametrize("version", VERSIONS)
async def test_consent_is_remembered_and_a_refused_token_is_replaced(version: str, user: User) -> None:
    async def count_dialogs(*, is_shared: bool) -> int:
        dialogs.clear()
        for _ in range(2):
            async with user.portal(is_shared=is_shared) as portal:
                assert len(portal.streams) == 1
        return len(dialogs)

    async with user.at(fake_gnome([SMALL], version=version)) as desktop, desktop.agreeing() as dialogs:
        assert await count_dialogs(is_shared=False) == 1
        assert await count_dialogs(is_shared=True) == (2 if "tokens" in VERSIONS[version].lacking else 1)
        for damaged in ("of another portal", "\0"):
            store_token(token_file(user.home, is_shared=False), damaged)
            assert await count_dialogs(is_shared=False) == 1
