"""The languages in which on-screen text is read: Tesseract's codes, the user's, and which are installed."""

import re
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from node.alerts.findings import Finding
from node.exits import CommandError
from node.home.data_directory import Home, locale_names
from node.home.settings import AUTO
from pipeline.system_packages import install_command

_TABLE: Final = """
    af:afr am:amh ar:ara as:asm az:aze be:bel bg:bul bn:ben bo:bod br:bre bs:bos ca:cat co:cos cs:ces cy:cym da:dan
    de:deu dv:div dz:dzo el:ell en:eng eo:epo es:spa et:est eu:eus fa:fas fi:fin fil:fil fo:fao fr:fra fy:fry ga:gle
    gd:gla gl:glg gu:guj he:heb hi:hin hr:hrv ht:hat hu:hun hy:hye id:ind is:isl it:ita iu:iku ja:jpn jv:jav ka:kat
    kk:kaz km:khm kn:kan ko:kor ku:kmr ky:kir la:lat lb:ltz lo:lao lt:lit lv:lav mi:mri mk:mkd ml:mal mn:mon mr:mar
    ms:msa mt:mlt my:mya nn:nor nb:nor no:nor ne:nep nl:nld oc:oci or:ori pa:pan pl:pol ps:pus pt:por qu:que ro:ron
    ru:rus sa:san sd:snd si:sin sk:slk sl:slv sq:sqi sr:srp sr-Latn:srp_latn su:sun sv:swe sw:swa ta:tam te:tel tg:tgk
    th:tha ti:tir to:ton tr:tur tt:tat ug:uig uk:ukr ur:urd uz:uzb uz-Cyrl:uzb_cyrl vi:vie yi:yid yo:yor
    zh-Hans:chi_sim zh-Hant:chi_tra
"""
_CODES: Final = dict(pair.split(":") for pair in _TABLE.split())
_TAGS: Final = {code: tag for tag, code in _CODES.items()}
_SCRIPTS: Final = {"zh_(TW|HK|MO)": "zh-Hant", "zh": "zh-Hans", "sr.*@latin": "sr-Latn", "uz.*@cyrillic": "uz-Cyrl"}
_PATIENCE_S: Final = 60


def language_tag(code: str) -> str | None:
    """Return the BCP 47 tag for a code of Tesseract, such as "de" for "deu", or None if it is unknown."""
    return _TAGS.get(code.removesuffix("_vert"))


def locale_languages() -> list[str]:
    """Return Tesseract's codes for the languages of this process's locale, in the order of preference."""
    codes = [_CODES.get(_tag_of(name)) for name in locale_names()]
    return [*dict.fromkeys(filter(None, codes))]


def _tag_of(locale: str) -> str:
    return next((tag for start, tag in _SCRIPTS.items() if re.match(start, locale)), re.split("[-_.@]", locale)[0])


class OcrState(NamedTuple):
    """The languages in which on-screen text is read, as codes of Tesseract."""

    languages: list[str]
    missing: list[str]
    """The languages of the locale that are left out, because their data is not installed."""
    problem: str
    """Why no text can be read and how to fix that, or an empty string."""


def ocr_state(setting: str) -> OcrState:
    """Resolve the setting `search.languages`, and check that its languages are installed. Blocks."""
    required = ["eng"] if setting == AUTO else setting.split()
    optional = [code for code in locale_languages() if code != "eng"] if setting == AUTO else []
    installed, problem = list[str](), ""
    try:
        installed = subprocess.run(
            ["tesseract", "--list-langs"], capture_output=True, text=True, check=True, timeout=_PATIENCE_S
        ).stdout.splitlines()
    except (FileNotFoundError, NotADirectoryError):
        command = install_command(f"tesseract-ocr {packages(required + optional)}")
        problem = f"tesseract is not installed: run `sudo {command}`"
    except (OSError, subprocess.SubprocessError):
        problem = "`tesseract --list-langs` fails: install tesseract again"
    if not problem and (missing := [code for code in required if code not in installed]):
        problem = (
            f"tesseract has no data for {', '.join(missing)}: run `sudo {install_command(packages(missing))}`, "
            "or correct search.languages in the settings"
        )
    usable = [code for code in optional if code in installed]
    return OcrState(required + usable, [code for code in optional if code not in usable], problem)


def reading_order(setting: str, languages: list[str]) -> list[str]:
    """Return the order for Tesseract, which prefers its first model, unless the user has chosen one.

    English comes after the locale's languages, or it would read the Russian на as Ha. It comes before Hindi, whose
    model reads 4711 as 47].
    """
    ranks = {"eng": 1, "hin": 2}
    return sorted(languages, key=lambda code: ranks.get(code, 0)) if setting == AUTO else languages


def packages(languages: list[str]) -> str:
    """Return the Debian packages of some languages, for a command line."""
    return " ".join(f"tesseract-ocr-{language.replace('_', '-')}" for language in languages)


def check_ocr(home: Home) -> Iterator[Finding]:
    """Check that on-screen text can be read, if the search index is on."""
    with suppress(CommandError):  # reported by the check of the settings
        config = home.config()
        if config.search_index and (problem := ocr_state(config.search_languages).problem):
            yield Finding("tesseract.missing", f"on-screen text is not indexed, because {problem}")
