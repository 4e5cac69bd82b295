# The same samples as a data directory of Prometheus, and as one that Sextant has converted on the host's processor.
grep -qw avx2 /proc/cpuinfo
PATH=/opt/sextant/bin:$PATH
mkdir /srv/metrics && cd /srv/metrics
echo '{}' >prometheus.yml
python3 - >samples.txt <<'END'
import math
for step in range(1000):
    print(f"wave {math.sin(step)!r} {1700000000 + step * 15 + step % 7}")
print("# EOF")
END
sextant promtool tsdb create-blocks-from openmetrics --quiet samples.txt prometheus
cp -a prometheus with-avx2
unshare --net bash -e <<'END'
ip link set lo up
sextant run prometheus --storage.tsdb.path=with-avx2 --storage.tsdb.retention.time=100y --web.listen-address=127.0.0.1:9090 &
curl -fsS --noproxy '*' --retry 600 --retry-delay 1 --retry-all-errors http://127.0.0.1:9090/-/ready
kill $! && wait $!
END
rm -r with-avx2/prometheus.old
test -n "$(ls with-avx2/blocks)"
