# Sextant with its newest dependencies, on the PATH and where README expects it, and the image of the first example.
/opt/sextant/bin/pip install -q --only-binary :all: --upgrade --upgrade-strategy eager /input/*.whl
ln -s /opt/sextant/bin/sextant /usr/local/bin/
ln -s /opt/sextant /root/.venv
/opt/sextant/bin/python /input/examples/01-hello/build /opt/hello.tar
chmod 644 /opt/hello.tar
