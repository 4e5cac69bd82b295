"""The factory of the extension ``headers_setter``."""

from sextant.telemetry.component import Stability, extension
from sextant.telemetry.extensions.headers_setter.extension import HeadersSetter, HeadersSetterConfig

FACTORY = extension("headers_setter", HeadersSetterConfig, HeadersSetter, Stability.ALPHA)
