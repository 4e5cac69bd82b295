# The integration tests of the runtime. Collecting them here spares the guest from compiling them.
cp -r /input /srv/checkout
cd /srv/checkout
/opt/sextant/bin/pytest -q --collect-only --tier all tests/integration
