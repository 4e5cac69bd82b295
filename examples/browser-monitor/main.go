//go:build js && wasm

// A monitor in the browser: it analyses the requests of its page and sends the findings to a collector as OTLP logs.
//
// As in the SDKs, OTEL_EXPORTER_OTLP_ENDPOINT and OTEL_SERVICE_NAME configure it.
package main

import (
	"os"
	"strings"
	"syscall/js"
	"time"
)

const (
	interval = time.Second
	// A request that may outlive its page can carry 64 KiB.
	keepaliveBytes = 60_000
)

var (
	window   = js.Global()
	endpoint = strings.TrimSuffix(os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT"), "/") + "/v1/logs"
	recent   = analyser{}
	pending  []request // one thread runs all callbacks, so there is no lock
	onError  = js.FuncOf(func(_ js.Value, args []js.Value) any { return tell("cannot reach the collector", args[0]) })
	onAnswer = js.FuncOf(func(_ js.Value, args []js.Value) any {
		if !args[0].Get("ok").Bool() {
			return tell("the collector refused the records", args[0].Get("status"))
		}
		return nil
	})
)

func main() {
	observer := window.Get("PerformanceObserver").New(js.FuncOf(observe))
	// "buffered" includes the requests that were made before this module was loaded.
	observer.Call("observe", object{"type": "resource", "buffered": true})
	window.Get("document").Call("addEventListener", "visibilitychange", js.FuncOf(func(js.Value, []js.Value) any {
		flush()
		return nil
	}))
	for range time.Tick(interval) {
		flush()
	}
}

func observe(_ js.Value, args []js.Value) any {
	origin := window.Get("performance").Get("timeOrigin").Float()
	entries := args[0].Call("getEntries")
	for index := range entries.Length() {
		entry := entries.Index(index)
		if entry.Get("name").String() == endpoint {
			continue // reporting an export would cause the next one
		}
		one := request{
			url:       entry.Get("name").String(),
			encoded:   entry.Get("encodedBodySize").Int(),
			unencoded: entry.Get("decodedBodySize").Int(),
			start:     time.UnixMicro(int64(1e3 * (origin + entry.Get("startTime").Float()))),
			duration:  time.Duration(entry.Get("duration").Float() * float64(time.Millisecond)),
		}
		// Not every browser has these two.
		if status := entry.Get("responseStatus"); status.Truthy() {
			one.status = status.Int()
		}
		if contentType := entry.Get("contentType"); contentType.Truthy() {
			one.contentType = contentType.String()
		}
		pending = append(pending, one)
	}
	return nil
}

func flush() {
	if len(pending) == 0 {
		return
	}
	resource := map[string]any{
		"service.name": os.Getenv("OTEL_SERVICE_NAME"),
		"browser.page": withoutSecrets(window.Get("location").Get("href").String()),
	}
	body, err := encode(resource, recent.analyse(pending))
	pending = nil
	if err != nil {
		tell("cannot encode the records", err.Error())
		return
	}
	window.Call("fetch", endpoint, object{
		"method":    "POST",
		"headers":   object{"Content-Type": "application/json"},
		"body":      string(body),
		"keepalive": len(body) < keepaliveBytes,
	}).Call("then", onAnswer, onError)
}

func tell(text string, detail any) any {
	return window.Get("console").Call("warn", "browser-monitor: "+text, detail)
}
