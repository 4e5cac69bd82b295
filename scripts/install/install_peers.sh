#!/usr/bin/env bash
# Install the programs and Python packages that tests run against. `make peers` calls this with the environment's Python.
# Everything goes into one folder outside the source tree; root is not needed and no service is started.
# A group is installed again only when its list below changes. Peers that only a few long tests need are installed by name.
set -euo pipefail

python=${1:?usage: install_peers.sh PYTHON [GROUP...]}
shift
checkout=$(realpath "$(dirname "$(realpath "$0")")/../..")
peers=${SEXTANT_PEERS:-${XDG_CACHE_HOME:-$HOME/.cache}/sextant/peers}
kubernetes_release=$(sed -n 's/^RELEASE = "\(.*\)"$/\1/p' "$checkout/src/sextant/_shared/kube/kinds/versions/release.py")
etcd_version=v3.7.5
prometheus_version=v0.317.1
collector_version=v0.167.0

conda_packages=(kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0 cosign=3.0.4 coredns=1.8.4)
conda_programs=(kubectl kube-apiserver kube-controller-manager kube-scheduler helm cosign coredns)
# PACKAGE[:PROGRAM[:NAME]], in the version of the machine's Debian release
debian_programs=(
  docker-registry:docker-registry containerd:containerd-shim-runc-v2 containerd:ctr
  etcd-server:etcd:etcd-debian prometheus-node-exporter:prometheus-node-exporter:node_exporter
)
# For `make bench NAME=metrics`: a second peer, and Grafana dashboards for node_exporter.
debian_benchmark_packages=(victoria-metrics:victoria-metrics ceph-grafana-dashboards)
debian_keyring=/usr/share/keyrings/debian-archive-keyring.gpg
# Their dependencies are in requirements.lock.
python_packages=(aetcd==1.0.0 grpcio-health-checking==1.86.1 grpcio-reflection==1.86.1 pandas==3.1.2 pyarrow==27.0.0)
python_programs=(uv==0.14.1)
# For `make kubernetes`, which builds protocol descriptors.
protoc_packages=(grpcio-tools==1.86.1 googleapis-common-protos==1.76.1)
# The cloud providers' service discoveries are left out: their SDKs take long to build.
prometheus_tags=netgo,remove_all_sd,enable_kubernetes_sd,enable_dns_sd,enable_consul_sd
collector_tags=remove_all_sd
contrib=github.com/open-telemetry/opentelemetry-collector-contrib
# The Collector's components that tests and benchmarks compare with ours, as paths of modules. A version follows where it
# is not the Collector's: stable modules have their own numbers, and CI's module proxy lacks some releases.
collector_components=(
  go.opentelemetry.io/collector/{receiver/otlpreceiver@v1.73.0,exporter/{otlp,otlphttp}exporter}
  go.opentelemetry.io/collector/{processor/{batch,memorylimiter}processor,connector/forwardconnector}
  "$contrib"/{receiver/filelogreceiver,extension/storage/filestorage}
  "$contrib"/processor/{attributes,resource,filter,redaction,groupbyattrs,probabilisticsampler,tailsampling}processor
  "$contrib"/processor/{cumulativetodelta,deltatocumulative,deltatorate,metricstransform}processor
  "$contrib"/processor/{transformprocessor@v1.6.0,{interval,metricstarttime}processor@v0.166.0}
  "$contrib"/connector/{{count,routing,spanmetrics}connector,{servicegraph,otlpjson}connector@v0.166.0}
  "$contrib"/{receiver/prometheusreceiver,exporter/prometheus{,remotewrite}exporter}
)
# What else its main package needs. That proxy also lacks the older x/exp that the Collector requires.
collector_libraries=(
  go.opentelemetry.io/collector/{otelcol,confmap/provider/httpsprovider@v1.74.0}
  golang.org/x/exp@v0.0.0-20261211212107-2c960c75c82f
)
# Without optimization a Go program builds much sooner. That suits tests, but not benchmarks.
go_flags="all=-dwarf=false${SEXTANT_PEERS_UNOPTIMIZED:+ -N -l}"

# from_conda_forge PACKAGE=VERSION... PROGRAM...
from_conda_forge() {
  local word packages=() programs=()
  for word in "$@"; do
    if [[ $word == *=* ]]; then packages+=("$word"); else programs+=("$word"); fi
  done
  micromamba create -q -y -p "$folder" --override-channels -c conda-forge "${packages[@]}"
  for word in "${programs[@]}"; do link "$folder/bin/$word" "$word"; done
}

from_debian() {
  local entry package program name
  mkdir "$folder"
  for entry in "$@"; do
    IFS=: read -r package program name <<<"$entry"
    (cd "$folder" && apt-get download -qq -o APT::Sandbox::User="$(id -un)" "$package")
    dpkg-deb -x "$folder/$package"_*.deb "$folder"
    if [ -n "$program" ]; then link "$folder/usr/bin/$program" "${name:-$program}"; fi
  done
  rm "$folder"/*.deb
}

# from_debian_release RELEASE PACKAGE...: with package lists of its own, from the machine's mirror of Debian.
from_debian_release() (
  local release=$1 state=$folder.apt mirror
  shift
  # shellcheck disable=SC2016 # apt's own placeholder
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
  rm -rf "$state"
  mkdir -p "$state/lists/partial"
  echo "deb [signed-by=$debian_keyring target=Packages] ${mirror:-http://deb.debian.org/debian} $release main" >"$state/sources.list"
  cat >"$state/apt.conf" <<END
Dir::Etc::SourceList "$state/sources.list";
Dir::Etc::SourceParts "-";
Dir::State::Lists "$state/lists";
Dir::State::Status "/dev/null";
Dir::Cache "$state";
END
  export APT_CONFIG=$state/apt.conf
  # The machine's hooks are meant for its own lists.
  echo '#clear APT::Update;' >"$state/no-hooks.conf"
  apt-get update -qq -c "$state/no-hooks.conf" -o APT::Sandbox::User="$(id -un)"
  from_debian "$@"
  rm -r "$state"
)

from_pypi() {
  python3 -m pip --python "$python" install -q --no-deps --target "$folder.partial" --upgrade "$@"
  mv "$folder.partial" "$folder"
}

programs_from_pypi() {
  local requirement
  from_pypi "$@"
  for requirement in "$@"; do link "$folder/bin/${requirement%%==*}" "${requirement%%==*}"; done
}

environment_from_pypi() {
  "$python" -m venv --without-pip "$folder"
  python3 -m pip --python "$folder/bin/python" install -q --no-compile "$@"
}

from_script() {
  SEXTANT_PEERS=$peers PYTHON=$("$python" -c 'import sys; print(sys.executable)') bash "$checkout/$1" "$folder"
}

from_go() {
  local program
  CGO_ENABLED=0 GOGC=400 GOBIN="$folder" go install -trimpath -ldflags '-s -w' "$@"
  for program in "$folder"/*; do link "$program" "${program##*/}"; done
}

# h2spec has no go.mod, so a module of our own pins its dependencies.
from_go_with_pins() (
  mkdir -p "$folder.module"
  cd "$folder.module"
  rm -f go.mod go.sum
  go mod init peers
  go get "$@"
  from_go "${1%@*}"
)

# from_collector_builder GO_FLAGS TAGS VERSION MODULE[@VERSION]...: the builder writes the main package for from_go.
from_collector_builder() (
  local flags=$1 tags=$2 version=$3 kind module modules=()
  shift 3
  for module in "$@"; do
    if [[ $module == *@* ]]; then modules+=("$module"); else modules+=("$module@$version"); fi
  done
  rm -rf "$folder.module"
  mkdir "$folder.module"
  cd "$folder.module"
  {
    echo "dist: {name: otelcol, module: otelcol, version: ${version#v}, output_path: .}"
    for kind in receiver processor exporter connector extension; do
      echo "${kind}s:"
      for module in "${modules[@]}"; do
        if [[ $module == */$kind/* ]]; then echo "  - gomod: ${module/@/ }"; fi
      done
    done
  } >builder.yaml
  CGO_ENABLED=0 go run -trimpath -gcflags "$flags" "go.opentelemetry.io/collector/cmd/builder@$version" \
    --config builder.yaml --skip-compilation --skip-get-modules
  go mod init otelcol
  go mod edit "${modules[@]/#/-require=}"
  from_go -mod=mod -gcflags "$flags" -tags "$tags" .
)

# from_go_for_windows KUBERNETES_VERSION HELM_VERSION: kubectl.exe and helm.exe, for the tests under Wine.
# Within one module, the packages that they share are compiled once. Kubernetes' own module cannot be required without
# its replace directives, so kubectl's main package is copied out of it.
from_go_for_windows() (
  local kubernetes=k8s.io/kubernetes@$1 helm=helm.sh/helm/v4/cmd/helm program
  export GOOS=windows GOARCH=amd64 CGO_ENABLED=0 GOGC=400
  rm -rf "$folder.module"
  mkdir -p "$folder.module/kubectl"
  cd "$folder.module"
  go mod download "$kubernetes"
  cp "$(go env GOMODCACHE)/$kubernetes/cmd/kubectl/kubectl.go" kubectl
  go mod init peers
  go get "$helm@$2" "k8s.io/kubectl/pkg/cmd@v0.${1#v1.}"
  go build -mod=mod -trimpath -gcflags 'all=-dwarf=false -N -l' -ldflags '-s -w' -o "$folder/" ./kubectl "$helm"
  for program in kubectl.exe helm.exe; do link "$folder/$program" "$program"; done
)

# from_kubernetes_module GO_FLAGS RELEASE [PROGRAM...]: kube-apiserver and the programs, which are not linked into bin.
# Kubernetes' go.mod takes its staging modules from folders that the module lacks, so ours names their releases.
from_kubernetes_module() (
  local flags=$1 release=$2 stamp=k8s.io/component-base/version major minor theirs
  IFS=. read -r major minor _ <<<"$release"
  shift 2
  rm -rf "$folder.module"
  mkdir "$folder.module"
  cd "$folder.module"
  go mod init peers
  theirs=$(go list -m -f '{{.GoMod}}' "k8s.io/kubernetes@v$release")
  sed -n "s|^\t\(k8s.io/[^ ]*\) => ./staging/.*|replace \1 => \1 v0.${release#1.}|p" "$theirs" >>go.mod
  go mod edit -require "k8s.io/kubernetes@v$release"
  CGO_ENABLED=0 GOGC=400 go build -mod=mod -trimpath -gcflags "$flags" -o "$folder/" \
    -ldflags "-s -w -X $stamp.gitVersion=v$release -X $stamp.gitMajor=$major -X $stamp.gitMinor=$minor" \
    k8s.io/kubernetes/cmd/kube-apiserver "${@/#/k8s.io/kubernetes/cmd/}"
)

# from_buildkit_module GO_FLAGS VERSION: buildkitd and buildctl. They are not linked into bin, where every test's builds
# would find them. The module has replace directives, so `go install` refuses it, and a module of our own requires it.
from_buildkit_module() (
  local flags=$1 version=$2 module=github.com/moby/buildkit
  rm -rf "$folder.module"
  mkdir "$folder.module"
  cd "$folder.module"
  go mod init peers
  go mod edit -require "$module@$version"
  CGO_ENABLED=0 GOGC=400 go build -mod=mod -trimpath -gcflags "$flags" -o "$folder/" \
    -ldflags "-s -w -X $module/version.Version=$version" "$module"/cmd/{buildkitd,buildctl}
)

# from_etcd_modules GO_FLAGS VERSION: etcd, etcdctl and etcdutl. Their modules have replace directives too.
from_etcd_modules() (
  local flags=$1 version=$2 program
  rm -rf "$folder.module"
  mkdir "$folder.module"
  cd "$folder.module"
  go mod init peers
  for program in server etcdctl etcdutl; do go mod edit -require "go.etcd.io/etcd/$program/v3@$version"; done
  CGO_ENABLED=0 GOGC=400 go build -mod=mod -trimpath -gcflags "$flags" -ldflags '-s -w' -o "$folder/" \
    go.etcd.io/etcd/{server,etcdctl,etcdutl}/v3
  mv "$folder/server" "$folder/etcd"
  for program in etcd etcdctl etcdutl; do link "$folder/$program" "$program"; done
)

# from_go_source FILE DIGEST MODULE...: a program of ours, named after its folder. A new DIGEST has it built again.
from_go_source() (
  local source=$checkout/$1
  shift 2
  rm -rf "$folder.module"
  mkdir "$folder.module"
  cd "$folder.module"
  cp "$source" .
  go mod init "$(basename "$(dirname "$source")")"
  go get "$@"
  from_go -mod=mod .
)

link() {
  [ -x "$1" ] || { echo "peers: $1 was not installed" >&2; exit 1; }
  ln -sfn "$1" "$peers/bin/$2"
}

# is_installed RECIPE: an optimized program also serves where an unoptimized one would do.
is_installed() {
  [ -d "$folder" ] && grep -qsxF -e "$1" -e "${1/ -N -l/}" "$folder.stamp"
}

# install_group NAME TOOL FUNCTION ARGUMENT...: run FUNCTION, which needs TOOL and fills $folder, unless it already has.
install_group() {
  local name=$1 tool=$2 folder=$peers/$1 started=$SECONDS
  shift 2
  if is_installed "$*"; then return; fi
  if ! command -v "$tool" >/dev/null; then
    echo "peers: $name needs $tool, which is not on PATH" >&2
    status=1
    return
  fi
  echo "peers: installing $name"
  rm -rf "$folder" "$folder.stamp"
  "$@"
  echo "$*" >"$folder.stamp"
  echo "peers: $name took $((SECONDS - started)) s"
}

# install_by_script NAME SCRIPT INPUT...: the script runs again when it, an input or the version of Python has changed.
install_by_script() {
  install_group "$1" mvn from_script "$2" "$python_tag" "$(cd "$checkout" && cat "${@:2}" | sha256sum)"
}

# Debian 13's Docker 26.1 also runs on Debian 12. It is not linked into bin, where Sextant's builder would find it.
install_docker() {
  if [ -e "$debian_keyring" ] && grep -qsE '^1[2-9]|sid' /etc/debian_version; then
    install_group docker apt-get from_debian_release trixie docker.io docker-cli containerd tini
    # Compose rejects conda-forge's buildx, which reports no version.
    install_group buildx apt-get from_debian_release forky docker-buildx
    install_group docker-cli micromamba from_conda_forge docker-cli=29.5.2
  else
    echo "peers: docker is left out: it needs Debian 12 or later, or the package debian-archive-keyring" >&2
  fi
}

install_usual() {
  install_group conda-forge micromamba from_conda_forge "${conda_packages[@]}" "${conda_programs[@]}"
  install_group compose micromamba from_conda_forge docker-compose=5.5.1 docker-compose
  install_group redis micromamba from_conda_forge redis-server=8 redis-server redis-cli
  install_group kyverno micromamba from_conda_forge kyverno-cli=1.17.1 kyverno
  install_group age apt-get from_debian age:age age:age-keygen
  install_group debian apt-get from_debian "${debian_programs[@]}"
  install_group benchmarks apt-get from_debian "${debian_benchmark_packages[@]}"
  install_named python-packages
  install_group pypi python3 programs_from_pypi "${python_programs[@]}"
  install_group h2spec go from_go_with_pins github.com/summerwind/h2spec/cmd/h2spec@v2.2.1+incompatible \
    golang.org/x/net@v0.65.0 github.com/spf13/cobra@v1.10.2 github.com/fatih/color@v1.19.0
  install_named etcd
  install_named prometheus
  install_named otelcol
  install_docker
  install_named buildkit
}

install_named() {
  case $1 in
    usual) install_usual ;;
    python-packages) install_group "$python_tag" python3 from_pypi "${python_packages[@]}" ;;
    etcd) install_group etcd go from_etcd_modules "$go_flags" "$etcd_version" ;;
    prometheus)
      install_group prometheus go from_go -gcflags "$go_flags" -tags "$prometheus_tags" \
        github.com/prometheus/prometheus/cmd/...@"$prometheus_version"
      ;;
    otelcol)
      install_group otelcol go from_collector_builder "$go_flags" "$collector_tags" "$collector_version" \
        "${collector_libraries[@]}" "${collector_components[@]}"
      ;;
    docker) install_docker ;;
    buildkit) install_group buildkit go from_buildkit_module "$go_flags" v0.35.1 ;;
    control-plane)
      install_group etcd go from_etcd_modules all=-dwarf=false "$etcd_version"
      install_group control-plane go from_kubernetes_module all=-dwarf=false "$kubernetes_release" kube-controller-manager
      ;;
    go-control-plane)
      local source=bench/mesh/go-control-plane/main.go
      install_group go-control-plane go from_go_source "$source" "$(sha256sum <"$checkout/$source")" \
        github.com/envoyproxy/go-control-plane@v0.14.0 google.golang.org/grpc@v1.85.0
      ;;
    kafka) install_by_script kafka tests/conformance/otelcol/kafka/{install.sh,pom.xml} ;;
    otel-sdks) install_by_script otel-sdks tests/conformance/otelcol/sdks/{install.sh,pom.xml} ;;
    instrumentation)
      install_by_script instrumentation tests/e2e/instrumentation/install.sh \
        src/sextant/_cluster/addons/instrumentation/assets/{python,nodejs,java}.lock
      ;;
    image-tools) install_group image-tools apt-get from_debian containerd:containerd umoci:umoci ;;
    postgresql) install_group postgresql micromamba from_conda_forge postgresql=17 ;;
    seaweedfs) install_group seaweedfs micromamba from_conda_forge seaweedfs=4.18 weed ;;
    traefik) install_group traefik micromamba from_conda_forge traefik=3.7.1 traefik ;;
    telemetrygen) install_group telemetrygen go from_go -gcflags "$go_flags" "$contrib/cmd/telemetrygen@v0.161.0" ;;
    tritonclient) install_group tritonclient python3 environment_from_pypi 'tritonclient[grpc,http]==2.76.0' ;;
    protoc) install_group protoc python3 from_pypi "${protoc_packages[@]}" ;;
    kube-apiserver-*) install_group "$1" go from_kubernetes_module 'all=-dwarf=false -N -l' "${1##*-}" ;;
    windows) install_group windows go from_go_for_windows "v$kubernetes_release" v4.3.2 ;;
    *) echo "peers: there is no group $1; see install_named in $0" >&2; exit 2 ;;
  esac
}

status=0
mkdir -p "$peers/bin"
peers=$(realpath "$peers")
python_tag=$("$python" -c 'import sys; print(sys.implementation.cache_tag)')
for group in "${@:-usual}"; do install_named "$group"; done
echo "peers: in $peers"
exit "$status"
