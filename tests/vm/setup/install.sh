# Sextant with its newest dependencies, on the PATH and where README expects it, and the first example with its image.
/opt/sextant/bin/pip install -q --only-binary :all: --upgrade --upgrade-strategy eager /input/*.whl
ln -s /opt/sextant/bin/sextant /usr/local/bin/
ln -s /opt/sextant /root/.venv
cp -r /input/examples /root/
/opt/sextant/bin/python /input/examples/01-hello/build /opt/hello.tar
chmod 644 /opt/hello.tar
