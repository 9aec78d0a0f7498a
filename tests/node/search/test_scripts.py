"""Screens in other scripts are drawn by Pango, encoded, read by Tesseract's model for their language, and searched."""

from contextlib import closing

import numpy as np
import pytest

from node.search.indexer import read_screen
from node.search.languages import ocr_state, reading_order
from node.search.matching import SearchQuery, fold_with_variants
from node.virtual_desktops.canvas import Box, Canvas, Label, Shape
from tests.pipeline.screencast import Screencast

pytestmark = [pytest.mark.system, pytest.mark.long]

WIDTH, HEIGHT = 640, 240
SCREENS = {  # the lines, words that are on them, and words that differ from those only in a mark or a final letter
    "ko": (
        ("계약서를 확인했습니다", "비밀번호를 변경하십시오", "한국 서버에 저장"),
        "계약서 비밀번호 변경 서버",
        "벼 저자 화",
    ),
    "th": (("กรุณาตรวจสอบสัญญา", "ไม่พบรหัสผ่านของผู้ใช้"), "สัญญา รหัสผ่าน ใช้", "ไม้ ใช่ ผี"),
    "hi": (("कृपया अनुबंध की जाँच करें", "भुगतान का क्रम बदल गया"), "अनुबंध भुगतान क्रम", "करम बादल"),
    "he": (("נא לבדוק את החוזה", "הסיסמה שונתה היום"), "חוזה סִיסְמָה היום", "חזה מחר"),
    "fa": (("لطفا قرارداد را بررسی کنید", "این کتاب جدید است"), "قرارداد کتاب كتاب بررسي", "کباب قدیم"),
    "vi": (("Vui lòng kiểm tra hợp đồng", "Mật khẩu đã được thay đổi"), "hợp dong mat khẩu", "khoa hoa"),
}


def video(lines):
    shapes = [Shape(Box(20, 20 + 50 * row, 600, 40), 0, Label(line, 18)) for row, line in enumerate(lines)]
    with closing(Canvas(24)) as canvas:
        pixels = canvas.render(WIDTH, HEIGHT, (Shape(Box(0, 0, WIDTH, HEIGHT), 0xFFFFFF), *shapes))
    cast = Screencast(WIDTH, HEIGHT)
    cast.screen[:] = np.frombuffer(pixels, np.uint8).reshape(HEIGHT, WIDTH, 4)
    cast.step(key=True)
    cast.step(key=True)
    return cast.mp4()


@pytest.mark.parametrize("language", SCREENS)
async def test_words_on_screen_are_found_and_similar_ones_are_not(language, monkeypatch):
    lines, present, absent = SCREENS[language]
    monkeypatch.setenv("LANGUAGE", language)
    languages, missing, _ = ocr_state("auto")
    assert not missing
    read = []
    mp4 = video(["Invoice 4711 was approved", *lines])
    await read_screen(
        [mp4], 0, " ".join(reading_order("auto", languages)), lambda: 1, lambda _ms, text: read.append(text)
    )
    folded = fold_with_variants("\n".join(read), on_screen=True)
    words = ["invoice", "4711", *present.split(), *absent.split()]
    found = [word for word in words if SearchQuery(word, {}).matches(folded, on_screen=True)]
    assert found == ["invoice", "4711", *present.split()], read
