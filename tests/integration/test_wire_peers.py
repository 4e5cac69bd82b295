"""Programs that speak HTTP/2 and gRPC as peers: curl, h2load, h2spec, a Go client.

Each test is skipped where its peer is absent.

The Go client is built from modules on the network.
"""

import asyncio
import contextlib
import re

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.grpc import GrpcError, GrpcServer, Health, Services, Status
from sextant._shared.wire.http.messages import Response, StreamingResponse
from sextant._shared.wire.http.server import HttpServer, TCPListener, UnixListener
from sextant._shared.wire.limits import Limits, raise_open_files
from tests.support.certificates import Authority
from tests.support.go_programs import built
from tests.support.peers import find_peer, needs_peer

H2SPEC = find_peer("h2spec")
BIG = b"0123456789abcdef" * (20 * 1024 * 1024 // 16)


async def handler(request):
    match request.path:
        case "/big":
            return Response(200, [], BIG)
        case "/events":

            def start(stream):
                for number in range(5):
                    stream.write(b"event %d;" % number)
                stream.close()

            return StreamingResponse(start)
    body = await request.body(1 << 30)
    return Response(200, [("x-method", request.method)], b"%d bytes to %s" % (len(body), request.path.encode()))


@contextlib.asynccontextmanager
async def serving(listener=None, limits=None):
    async with StandaloneHost("http") as host:
        server = HttpServer(handler, [listener or TCPListener()], limits, guard=None)
        await server.start(host)
        try:
            yield server
        finally:
            await server.stop()


async def run(*command, seconds=50, stdin=b"", env=None) -> tuple[int, str]:
    process = await asyncio.create_subprocess_exec(
        *command,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env=env,
    )
    try:
        async with asyncio.timeout(seconds):
            output, _ = await process.communicate(stdin)
    except TimeoutError:
        process.kill()
        await process.wait()
        raise
    return process.returncode or 0, output.decode("utf-8", "replace")


needs_curl = needs_peer("curl")


@needs_curl
class TestCurl:
    async def curl(self, *arguments, stdin=b""):
        code, output = await run("curl", "-sS", "--max-time", "30", *arguments, stdin=stdin)
        assert code == 0, output
        return output

    async def test_prior_knowledge(self):
        async with serving() as server:
            url = f"http://127.0.0.1:{server.addresses[0][1]}"
            version = ("-w", " %{http_version}", "--http2-prior-knowledge")
            assert await self.curl(*version, f"{url}/a") == "0 bytes to /a 2"
            assert await self.curl(*version, f"{url}/a", "-d", "hello") == "5 bytes to /a 2"
            assert await self.curl(*version, f"{url}/events") == "event 0;event 1;event 2;event 3;event 4; 2"
            upload = await self.curl(*version, f"{url}/up", "--data-binary", "@-", stdin=BIG)
            assert upload == f"{len(BIG)} bytes to /up 2"
            head = await self.curl(*version, "-I", f"{url}/big")
            assert f"content-length: {len(BIG)}" in head
            assert len(await self.curl("--http2-prior-knowledge", f"{url}/big")) == len(BIG)
            assert await self.curl("-w", " %{http_version}", f"{url}/a") == "0 bytes to /a 1.1"
            offered = await self.curl("-w", " %{http_version}", "--http2", f"{url}/a", "-d", "hello")
            assert offered == "5 bytes to /a 1.1", "Upgrade: h2c is not taken up"

    async def test_alpn(self, tmp_path):
        authority = Authority(tmp_path)
        tls = ("--cacert", authority.ca_file, "-w", " %{http_version}")
        for http2, version in ((True, "2"), (False, "1.1")):
            limits = Limits(http2=http2)
            async with serving(TCPListener(tls=authority.server_tls()), limits) as server:
                url = f"https://localhost:{server.addresses[0][1]}"
                assert await self.curl(*tls, "--http2", f"{url}/a") == f"0 bytes to /a {version}"
                assert await self.curl(*tls, "--http1.1", f"{url}/a") == "0 bytes to /a 1.1"

    async def test_unix_socket(self, tmp_path):
        path = str(tmp_path / "h.sock")
        async with serving(UnixListener(path)):
            output = await self.curl("--unix-socket", path, "--http2-prior-knowledge", "http://localhost/a")
            assert output == "0 bytes to /a"


@needs_peer("h2load")
@pytest.mark.long
async def test_h2load_with_a_thousand_connections():
    raise_open_files(8192)
    async with serving(limits=Limits(connections=4000)) as server:
        url = f"http://127.0.0.1:{server.addresses[0][1]}/a"
        code, output = await run("h2load", "-n", "20000", "-c", "1000", "-m", "10", url)
        assert code == 0, output
        assert "20000 succeeded, 0 failed, 0 errored, 0 timeout" in output
        assert server.stats.abuses == {}


@needs_peer("h2spec")
@pytest.mark.slow
@pytest.mark.parametrize("kind", ["tcp", "tls"])
async def test_h2spec(kind, tmp_path):
    """Every rule passes.

    On a port without TLS, input that is not HTTP/2 is HTTP/1.1, so one answer to it is a 400 of that.
    """
    authority = Authority(tmp_path)
    tls = authority.server_tls() if kind == "tls" else None
    async with serving(TCPListener(tls=tls)) as server:
        options = ["-t", "-k"] if tls else []
        _, output = await run(
            str(H2SPEC),
            "generic",
            "http2",
            "hpack",
            "-h",
            "127.0.0.1",
            "-p",
            str(server.addresses[0][1]),
            "-o",
            "3",
            *options,
        )
    failures = set(re.findall("\u00d7 (\\d+: .*)", output))
    assert failures <= ({"2: Sends invalid connection preface"} if kind == "tcp" else set()), output
    assert re.search(r"1[0-9][0-9] tests, 1[0-9][0-9] passed", output), output


GO_MODULE = """module interop
go 1.22
require google.golang.org/grpc v1.67.1
"""
GO_PROGRAM = r"""package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

type raw struct{}

func (raw) Marshal(v any) ([]byte, error)      { return *(v.(*[]byte)), nil }
func (raw) Unmarshal(data []byte, v any) error { *(v.(*[]byte)) = append([]byte{}, data...); return nil }
func (raw) Name() string                       { return "proto" }

func check(what string, ok bool, detail any) {
	fmt.Println(what, ok, detail)
	if !ok {
		os.Exit(1)
	}
}

func main() {
	creds := insecure.NewCredentials()
	if len(os.Args) > 2 {
		loaded, err := credentials.NewClientTLSFromFile(os.Args[2], "localhost")
		check("ca", err == nil, err)
		creds = loaded
	}
	conn, err := grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(creds))
	check("client", err == nil, err)
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	health, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
	check("health", err == nil && health.Status == 1, err)
	codec := grpc.ForceCodec(raw{})
	size := 16 << 20
	large := []grpc.CallOption{codec, grpc.MaxCallRecvMsgSize(size + 100), grpc.MaxCallSendMsgSize(size + 100)}
	for _, n := range []int{0, 1, 100000, size} {
		in, out := bytes.Repeat([]byte("x"), n), []byte{}
		err = conn.Invoke(ctx, "/t.T/Echo", &in, &out, large...)
		check(fmt.Sprint("unary ", n), err == nil && bytes.Equal(in, out), err)
	}
	var trailer metadata.MD
	in, out := []byte{}, []byte{}
	err = conn.Invoke(ctx, "/t.T/Fail", &in, &out, codec, grpc.Trailer(&trailer))
	check("status", status.Code(err) == codes.NotFound && status.Convert(err).Message() == "näh", err)
	check("trailer", trailer.Get("x-why-bin")[0] == "\xff\x00", trailer)
	short, stop := context.WithTimeout(ctx, 100*time.Millisecond)
	err = conn.Invoke(short, "/t.T/Slow", &in, &out, codec)
	stop()
	check("deadline", status.Code(err) == codes.DeadlineExceeded, err)
	err = conn.Invoke(ctx, "/t.T/None", &in, &out, codec)
	check("unimplemented", status.Code(err) == codes.Unimplemented, err)
	desc := &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}
	stream, err := conn.NewStream(ctx, desc, "/t.T/Chat", codec)
	check("stream", err == nil, err)
	for i := 0; i < 100; i++ {
		message, reply := bytes.Repeat([]byte("y"), i*1000), []byte{}
		check("send", stream.SendMsg(&message) == nil, i)
		err = stream.RecvMsg(&reply)
		check("receive", err == nil && len(reply) == 2*len(message), err)
	}
	stream.CloseSend()
	check("end", stream.RecvMsg(&out) == io.EOF, nil)
	broken, breakOff := context.WithCancel(ctx)
	stream, err = conn.NewStream(broken, desc, "/t.T/Chat", codec)
	check("stream", err == nil, err)
	check("send", stream.SendMsg(&in) == nil, nil)
	breakOff()
	for err == nil {
		err = stream.RecvMsg(&out)
	}
	check("cancelled", status.Code(err) == codes.Canceled, err)
	done := make(chan error, 1000)
	for i := 0; i < 1000; i++ {
		go func() {
			in, out := []byte("many"), []byte{}
			done <- conn.Invoke(ctx, "/t.T/Echo", &in, &out, codec)
		}()
	}
	for i := 0; i < 1000; i++ {
		err := <-done
		if err != nil {
			check("many", false, err)
		}
	}
	fmt.Println("all good")
}
"""


@pytest.fixture(scope="session")
def go_client(tmp_path_factory):
    return built(GO_MODULE, GO_PROGRAM, tmp_path_factory.mktemp("go"))


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", ["tcp", "unix", "tls"])
@pytest.mark.long
async def test_a_go_client(go_client, kind, tmp_path):
    authority = Authority(tmp_path)
    services = Services(message_bytes=17 << 20)
    Health().register(services)

    def fail(request, call):
        raise GrpcError(Status.NOT_FOUND, "näh", metadata=[("x-why-bin", b"\xff\x00")])

    async def slow(request, call):
        await asyncio.Event().wait()

    async def chat(call):
        async for message in call:
            yield message * 2

    services.unary("/t.T/Echo", lambda request, call: request)
    services.unary("/t.T/Fail", fail)
    services.unary("/t.T/Slow", slow)
    services.stream_stream("/t.T/Chat", chat)
    path = str(tmp_path / "g.sock")
    listener = (
        UnixListener(path) if kind == "unix" else TCPListener(tls=authority.server_tls() if kind == "tls" else None)
    )
    async with StandaloneHost("grpc") as host:
        server = GrpcServer(services, [listener])
        await server.start(host)
        target = f"unix:{path}" if kind == "unix" else f"127.0.0.1:{server.addresses[0][1]}"
        code, output = await run(str(go_client), target, *([authority.ca_file] if kind == "tls" else []))
        await server.stop()
    assert code == 0, output
    assert output.endswith("all good\n")
    assert server.stats.abuses == {}
