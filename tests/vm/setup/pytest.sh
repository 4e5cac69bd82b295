# What the integration tests need, which then run in the guest.
/opt/sextant/bin/pip install -q --only-binary :all: aiohttp docker grpcio hpack hypothesis pytest pytest-asyncio pytest-timeout pytest-xdist
