"""Credential files in the formats that providers issue and users save."""

from pathlib import Path

import pytest

from node.exits import UsageError
from node.objectstore.s3 import BucketKeys, read_keys

ACCESS, TOKEN = "AKIAIOSFODNN7EXAMPLE", "IQoJb3JpZ2luX2Vj//+wEa=="
SECRETS = [
    "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY",
    "q8Zr1Lm0Xw7TbN4cYd2Kf9Ah5Ve3Ju6PsG1oRi0EtWk=",
    "q8Zr1Lm0Xw7TbN4cYd2Kfw==",
    "blue:horse42",
    "secret:a=b",
    "#hash",
    "[brackets]",
    "it's",
    "%(grün)s$",
    "secret",
    "access=1",
]
FORMATS = [
    "{access}\n{secret}\n",
    "\n  {access}  \n\n\t{secret}",
    "  {access}   {secret} ",
    "{access}:{secret}\n",
    "{access},{secret}\n",
    '# of the bucket\n\n{access}\n"{secret}"\n',
    "{access}\nSecret key: {secret}\n",
    "AccessKey: {access}\nSecretKey: {secret}",
    "Secret access key: {secret}\nAccess key ID: {access}\n",
    "user = {access}\npassword = {secret}\n",
    "password: {secret}\nuser: {access}\n",
    "access={access}\nkey={secret}\n",
    "keyID: {access}\nkeyName: lucid\napplicationKey: {secret}\n",
    "[default]\naws_access_key_id = {access}\naws_secret_access_key = {secret}\nregion = eu-west-1\n",
    (
        "[work]\naws_access_key_id=A\naws_secret_access_key=B\n[default]\naws_secret_access_key={secret}\n"
        "aws_access_key_id={access}"
    ),
    (
        "[profile backup]\n; a comment\n# aws_access_key_id = OLD\naws_access_key_id = {access} # new\n"
        "aws_secret_access_key = {secret}"
    ),
    (
        "[disk]\ntype = local\n[b2]\ntype = s3\naccess_key_id = {access}\nsecret_access_key = {secret}\nendpoint = "
        "https://a.example"
    ),
    "[default]\naccess_key = {access}\naccess_token = \nsecret_key = {secret}\n",
    'export AWS_SECRET_ACCESS_KEY="{secret}"\nexport AWS_ACCESS_KEY_ID="{access}"\n',
    '$Env:AWS_ACCESS_KEY_ID="{access}"\n$Env:AWS_SECRET_ACCESS_KEY="{secret}"\n',
    'SET AWS_ACCESS_KEY_ID={access}\nset "AWS_SECRET_ACCESS_KEY={secret}"\n',
    "AWSAccessKeyId={access}\nAWSSecretKey={secret}",
    "Access key ID,Secret access key\n{access},{secret}\n",
    '"Access key ID";"Secret access key"\n"{access}";"{secret}"\n;\n',
    (
        "User name,Password,Access key ID,Secret access key,Console login link\n"
        "ann,pw,{access},{secret},https://a.example\n"
    ),
    '{{\n "AccessKey": {{"UserName": "ann", "AccessKeyId": "{access}", "SecretAccessKey": "{secret}"}}\n}}',
    '```json\n{{"AccessKeyId": "{access}", "SecretAccessKey": "{secret}"}}\n```\n',
    '{{"url":"https://a.example","accessKey":"{access}","secretKey":"{secret}","api":"s3v4","path":"auto"}}',
]


def read(tmp_path: Path, data: bytes) -> BucketKeys:
    (tmp_path / "keys").write_bytes(data)
    return read_keys(str(tmp_path / "keys"))


@pytest.mark.parametrize("form", FORMATS)
def test_every_secret_is_read_unchanged_from_every_format_and_encoding(form: str, tmp_path: Path) -> None:
    for secret in SECRETS:
        text = form.format(access=ACCESS, secret=secret)
        for data in (text.encode(), text.replace("\n", "\r\n").encode("utf-8-sig"), text.encode("utf-16")):
            assert read(tmp_path, data) == BucketKeys(ACCESS, secret)


@pytest.mark.parametrize(
    "form",
    [
        "{access}\n{secret}\n{token}\n",
        "[default]\naws_session_token={token}\naws_access_key_id={access}\naws_secret_access_key={secret}\n",
        '{{"Credentials": {{"AccessKeyId": "{access}", "SecretAccessKey": "{secret}", "SessionToken": "{token}"}}}}',
    ],
)
def test_a_session_token_is_read(form: str, tmp_path: Path) -> None:
    keys = read(tmp_path, form.format(access=ACCESS, secret=SECRETS[1], token=TOKEN).encode())
    assert keys == BucketKeys(ACCESS, SECRETS[1], TOKEN)
    assert keys.secret not in repr(keys)
    assert keys.token not in repr(keys)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("hunter2\n", "first line is the access key"),
        ("a\nb\nc\nhunter2\n", "first line is the access key"),
        ("aws_secret_access_key = hunter2\n", "access key is missing"),
        ("aws_access_key_id = A\naws_secret_acess_key = hunter2\nregion = x\n", "secret key is missing"),
        ("Access key ID,Secret access key\n", "access key is missing"),
        ("Access key ID,Secret access key\nA,hunter2\nB,other\n", "several sets"),
        ("[a]\naccess_key=A\nsecret_key=hunter2\n[b]\naccess_key=B\nsecret_key=C\n", "several profiles"),
        ('{"AccessKeyId": "A", "SecretAccessKey": "hunter2"', "not valid JSON"),
        ("АККЕСС\nhunter2\n", "non-ASCII"),
    ],
)
def test_incomplete_or_ambiguous_file_is_rejected_without_quoting_it(text: str, cause: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=cause) as caught:
        read(tmp_path, text.encode())
    assert "hunter2" not in str(caught.value)
