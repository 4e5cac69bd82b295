# pip's isolated build of the checkout.
python3 -m venv /run/builder
cp -r /input /run/checkout
TMPDIR=/run SEXTANT_NATIVE_CACHE=/run/cache/objects /run/builder/bin/pip wheel -v --no-deps -w /wheels /run/checkout
