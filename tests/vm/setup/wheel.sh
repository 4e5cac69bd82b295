# pip's isolated build of the checkout.
cp -r /input /run/checkout
TMPDIR=/run /opt/python/bin/python -m pip wheel -v --no-deps -w /wheels /run/checkout
