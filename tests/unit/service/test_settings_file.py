"""A value in the file of ``--config`` means what it means in the flag."""

import pytest

from dra_core.errors import InvalidValue
from dra_driver.process import config as driver_config
from dra_driver.profiles.fabric import FabricProfile
from dra_driver.profiles.gpu import GpuProfile
from dra_operator.process import config as operator_config


@pytest.fixture
def config(tmp_path):
    def flag(text, encoding="utf-8"):
        (tmp_path / "settings.yaml").write_bytes(text.encode(encoding))
        return f"--config={tmp_path / 'settings.yaml'}"

    return flag


def driver(*arguments):
    return driver_config.parse(["--node-name=n1", *arguments], driver_config.Profiles())


@pytest.mark.parametrize(
    "text", ["0x10de", "yes", "NO", "off", "true", "0403", "1.10", "1:30", "1234-56-78", "=", "~"]
)
def test_an_option_arrives_as_it_is_written(config, text, capsys):
    settings = driver("--profile=gpu", config(f"options:\n  model: {text}\n"))
    assert settings.options["model"] == text
    assert capsys.readouterr().err == ""


def test_a_name_that_looks_like_a_boolean_stays_a_name(config):
    assert operator_config.parse([config("lease-name: no")]).lease_name == "no"


def test_a_number_with_a_leading_zero_is_not_octal(config):
    assert operator_config.parse([config("attach-deadline: 0600")]).attach_deadline == 600


@pytest.mark.parametrize("text", ["0x10", "1:30"])
def test_a_number_that_the_flag_refuses_is_refused(config, text):
    with pytest.raises(InvalidValue, match=f"must be a number .*, not '{text}'"):
        operator_config.parse([config(f"attach-deadline: {text}")])


@pytest.mark.parametrize(("profile", "name"), [(FabricProfile, "confirm"), (GpuProfile, "status")])
def test_a_yes_or_no_option_takes_the_words_of_yaml(profile, name):
    (option,) = (option for option in profile.OPTIONS if option.name == name)
    assert [option.check(word) for word in ("yes", "on", "true", "ON")] == [True] * 4
    assert [option.check(word) for word in ("no", "off", "false", "No")] == [False] * 4
    with pytest.raises(ValueError, match="expected yes or no"):
        option.check("maybe")


def test_the_profile_fabric_accepts_confirm_from_a_file(config):
    settings = driver(config("profile: fabric\noptions:\n  confirm: yes\n"))
    assert settings.options["confirm"] == "yes"


def test_a_repeated_setting_is_refused_with_its_line(config):
    with pytest.raises(InvalidValue, match="key 'namespace' in line 3 repeats that in line 1"):
        operator_config.parse([config("namespace: team-a\nmode: evict\nnamespace: team-b\n")])


def test_a_repeated_option_is_refused_with_its_line(config):
    with pytest.raises(InvalidValue, match="key 'count' in line 3 repeats that in line 2"):
        driver("--profile=gpu", config("options:\n  count: 1\n  'count': 2\n"))


def test_a_repeated_key_does_not_show_a_password(config):
    with pytest.raises(InvalidValue, match="line 1 repeats") as refusal:
        driver(config("options: {token=hunter2, token=hunter2}"))
    assert "hunter2" not in str(refusal.value)


def test_a_key_may_override_a_merge(config):
    text = "options:\n  count: 2\n  <<: {count: 1, model: A}\n"
    options = driver("--profile=gpu", config(text)).options
    assert options["count"] == "2"
    assert options["model"] == "A"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_file_as_windows_saves_it(config, encoding):
    flag = config("profile: gpu\r\noptions:\r\n  model: [Größe]\r\n", encoding)
    assert driver(flag).options["model"] == "[Größe]"


def test_a_code_page_is_named(config):
    with pytest.raises(InvalidValue, match=r"not valid UTF-8 \(byte 4\); save it as UTF-8"):
        driver(config("# Größe\nprofile: gpu\n", "cp1252"))


def test_what_a_copy_brings_along_is_named(config):
    with pytest.raises(InvalidValue, match="line 2 is indented with a tab"):
        driver(config("options:\n\tcount: 2\n"))
