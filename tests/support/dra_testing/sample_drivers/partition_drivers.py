"""The driver of partitions in docs/build/claims.md, and copies of it with one slip each."""

import contextlib
import re
import time
from pathlib import Path

from dra_driver import api
from dra_testing.sample_drivers import acme
from testcluster.repository import REPOSITORY

FOLDER = api.Option("folder", "", "has the hardware", Path)
CHANGES = [
    f"{acme.__name__}.{f}" for f in ("create_partition", "start_engine", "destroy_partition")
]


def from_manual(name, **names):
    """Runs the block of the page that defines ``name``, and returns that class or function."""
    blocks = re.findall(
        r"(?s)```python\n(.*?)```", (REPOSITORY / "docs/build/claims.md").read_text()
    )
    (code,) = [block for block in blocks if re.search(rf"(class|def) {name}\b", block)]
    namespace = {"acme": acme, **names}
    exec(code.replace("import acme\n", "").replace('"acme.', f'"{acme.__name__}.'), namespace)  # noqa: S102
    return namespace[name]


def halves(results):
    return [r.device for r in results if "half" in r.device and not r.admin_access]


def edits(results):
    return [api.ContainerEdits({r.device.upper().replace("-", "_"): "1"}) for r in results]


def destroy(names):
    for name in sorted(set(names) & set(acme.partitions())):
        acme.destroy_partition(name)


class Sound(from_manual("PartitionDriver")):
    OPTIONS = (FOLDER,)

    def __init__(self, context):
        super().__init__(context)
        acme.folder = context.option(FOLDER)


class Typo(Sound):
    def prepare(self, claim, results):
        for name in halves(results):
            acme.create_partiton(name)
        return super().prepare(claim, results)


class MisspeltEffect(Sound):
    def health(self):
        return {"card-0-half-0": api.Health("Unhealthy", "hot", effect="NoSchedul")}


class LateRecord(Sound):
    """It releases only what it has recorded, and records that last."""

    def prepare(self, claim, results):
        prepared = super().prepare(claim, results)
        api.write_file(self.context.plugin_dir / claim.uid, b"")
        return prepared

    def unprepare(self, claim, results=()):
        record = self.context.plugin_dir / claim.uid
        if record.exists():
            destroy(halves(results))
            record.unlink()


class CleansUpInFinally(LateRecord):
    def prepare(self, claim, results):
        with contextlib.ExitStack() as undo:
            undo.callback(destroy, halves(results))
            prepared = super().prepare(claim, results)
            undo.pop_all()
        return prepared


class RecordsInFinally(LateRecord):
    def prepare(self, claim, results):
        try:
            return super().prepare(claim, results)
        finally:
            api.write_file(self.context.plugin_dir / claim.uid, b"")


class MakesAnew(Sound):
    def prepare(self, claim, results):
        destroy(halves(results))
        return super().prepare(claim, results)


class GivesANewId(MakesAnew):
    def prepare(self, claim, results):
        super().prepare(claim, results)
        ids = [(acme.folder / r.device).stat().st_ctime_ns if halves([r]) else 0 for r in results]
        return [api.ContainerEdits({"PARTITION": str(number)}) for number in ids]


class DestroysAll(Sound):
    def unprepare(self, _claim):
        destroy(acme.partitions())


class SweepsAtStart(Sound):
    def __init__(self, context):
        super().__init__(context)
        destroy(acme.partitions())


class RemembersInMemory(Sound):
    def __init__(self, context):
        super().__init__(context)
        self.made = {}

    def prepare(self, claim, results):
        self.made[claim.uid] = halves(results)
        return super().prepare(claim, results)

    def unprepare(self, claim):
        destroy(self.made.get(claim.uid, ()))


class TrustsALeftover(Sound):
    def prepare(self, _claim, results):
        for name in halves(results):
            if name not in acme.partitions():
                acme.create_partition(name)
                acme.start_engine(name)
        return edits(results)


class StartsAnotherEngine(Sound):
    def prepare(self, claim, results):
        for name in set(halves(results)) & set(acme.partitions()):
            acme.start_engine(name)
        return super().prepare(claim, results)


class ManySizes(Sound):
    def pools(self):
        sizes = [{"memory": api.Capacity.of(size)} for size in range(1, 11)]
        devices = [api.Device(f"size-{n}", capacity=size) for n, size in enumerate(sizes, 1)]
        return [api.Pool(self.context.node_name, devices)]


class WithdrawsTheOtherKind(Sound):
    """It has one card, which a claim gets as ``gpu`` or, if that worked, as ``vfio``."""

    is_claimed = False

    def pools(self):
        time.sleep(0.3)
        kinds = ["gpu"] if self.is_claimed else ["gpu", "vfio"]
        devices = [api.Device(kind, {"type": kind}) for kind in kinds]
        return [api.Pool(self.context.node_name, devices)]

    def prepare(self, _claim, results):
        if results[0].device == "vfio":
            raise api.PreparationFailed("the card cannot be rebound")
        self.is_claimed = True
        self.context.pools_changed()
        time.sleep(1.5)  # until the slice has changed
        return edits(results)

    def unprepare(self, _claim):
        self.is_claimed = False
        self.context.pools_changed()


class NotesClaims(Sound):
    def __init__(self, context):
        super().__init__(context)
        has_stranger = context.is_prepared("00000000-0000-4000-8000-000000000000")
        claims = [(state.results[0].device, state.is_in_use) for state in context.claims().values()]
        acme.folder.with_name("notes").write_text(f"{has_stranger} {claims}")


class MonitorDestroys(Sound):
    def unprepare(self, _claim, results=()):
        destroy(result.device for result in results)


class NeverDestroys(Sound):
    def unprepare(self, claim, results=()):
        pass
