"""Re-exports ringipam.core.wire.codec."""

from ringipam.core.wire.codec import HEADER_BYTES as HEADER_BYTES
from ringipam.core.wire.codec import UnknownKindError as UnknownKindError
from ringipam.core.wire.codec import decode as decode
from ringipam.core.wire.codec import encode as encode
from ringipam.core.wire.codec import frame as frame
from ringipam.core.wire.codec import frame_length as frame_length
from ringipam.core.wire.limits import FRAME_BYTES_MAX as FRAME_BYTES_MAX
