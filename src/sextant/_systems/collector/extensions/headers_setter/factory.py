"""The factory of the extension ``headers_setter``."""

from sextant._systems.collector.component import Stability, extension
from sextant._systems.collector.extensions.headers_setter.extension import HeadersSetter, HeadersSetterConfig

FACTORY = extension("headers_setter", HeadersSetterConfig, HeadersSetter, Stability.ALPHA)
