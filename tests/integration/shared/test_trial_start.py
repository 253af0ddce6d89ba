"""Goal: a damaged template in the download cache does not keep settings from being checked."""

from boreal.engines.postgres import trial_start
from boreal.engines.postgres.binaries import find_binaries


def test_a_damaged_template_is_made_again(tmp_path, open_directory, use_cache):
    engine = find_binaries(open_directory)
    use_cache(tmp_path / "cache")
    make = trial_start._template.__wrapped__
    make(engine)
    (template,) = (tmp_path / "cache").rglob("*.zip")
    template.write_bytes(template.read_bytes()[:1000])
    assert make(engine) == template.read_bytes()
    assert trial_start._is_intact(template)
