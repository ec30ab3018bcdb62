"""Slots in an S3 bucket. Each has its own file name prefix, and its claim in the object `_headworks/PREFIX/claim`."""

from headworks.connector_api.claims import Slot
from headworks.connectors.parquet.runtime.bucket import Bucket
from headworks.connectors.parquet.runtime.s3_storage import STATE
from headworks.connectors.parquet.runtime.s3_target import S3Target
from headworks.history.files.file_names import tags_after
from headworks.history.files.original_files import file_prefix
from headworks.model.stage.specs import stage_of_group
from headworks.stage.route import Route


class S3Slots:
    """`SlotStore` for a bucket."""

    def __init__(self, route: Route) -> None:
        self._bucket, self._default_key = Bucket(route.target), route.target_group

    def open(self, partitions: int) -> None:
        """A no-op: a bucket needs no setup."""

    def open_existing(self) -> bool:
        return True

    def list_keys(self) -> list[str]:
        prefix, names = f"{STATE}/{file_prefix(self._default_key)}", self._bucket.names(STATE)
        return [self.key_with(tag) for tag in sorted(tags_after(prefix, names))]

    def key_with(self, tag: str) -> str:
        stage = stage_of_group(self._default_key)
        return stage + tag + self._default_key.removeprefix(stage)

    def read(self, key: str) -> Slot:
        claim, _ = self._bucket.read(_claim_name(key))
        return Slot(key, claim.decode(errors="replace"), S3Target(self._bucket, file_prefix(key)).load())

    def swap_claim(self, key: str, expected: str, text: str) -> bool:
        claim, etag = self._bucket.read(_claim_name(key))
        if claim != expected.encode():
            return False
        if etag:
            self._bucket.check_conditional_writes(f"{STATE}/{file_prefix(key)}/staged")
        return bool(self._bucket.swap(_claim_name(key), text.encode(), etag))

    def close(self) -> None:
        """A no-op: there is no connection to close."""


def _claim_name(key: str) -> str:
    return f"{STATE}/{file_prefix(key)}/claim"
