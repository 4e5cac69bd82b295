package main

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"
)

// OpenTelemetry's severity numbers.
const (
	severityInfo  = 9
	severityWarn  = 13
	severityError = 17
)

const (
	slowAfter     = time.Second
	repeatsToWarn = 5
	repeatsWithin = 10 * time.Second
	largeBytes    = 50_000
)

// request is one entry of the browser's Resource Timing API. Other origins may hide its status and sizes, which are then 0.
type request struct {
	url, contentType           string
	status, encoded, unencoded int
	start                      time.Time
	duration                   time.Duration
}

type finding struct {
	time       time.Time
	severity   int
	event      string
	body       string
	attributes map[string]any
}

var identifier = regexp.MustCompile(`/([0-9]+|[0-9a-fA-F-]{32,36})([/.]|$)`)

// analyser remembers when each route was recently requested.
type analyser map[string][]time.Time

// analyse returns what is wrong with the requests of one interval, followed by their summary.
func (recent analyser) analyse(requests []request) []finding {
	var findings []finding
	bytes := 0
	for _, one := range requests {
		recent.forget(one.start.Add(-repeatsWithin))
		place := withoutSecrets(one.url)
		report := func(severity int, event, format string, value any) {
			attributes := map[string]any{"url.full": place, "duration_ms": int(one.duration.Milliseconds())}
			if one.status != 0 {
				attributes["http.response.status_code"] = one.status
			}
			body := place + " " + fmt.Sprintf(format, value)
			findings = append(findings, finding{one.start, severity, event, body, attributes})
		}
		if one.status >= 400 {
			report(severityError, "request.failed", "answered %d", one.status)
		}
		if one.duration > slowAfter {
			report(severityWarn, "request.slow", "took %v", one.duration.Round(time.Millisecond))
		}
		if one.encoded > largeBytes && one.encoded == one.unencoded && isText(one.contentType) {
			report(severityWarn, "request.uncompressed", "has %d kB of uncompressed text", one.encoded/1000)
		}
		route := identifier.ReplaceAllString(place, "/{id}$2")
		if recent[route] = append(recent[route], one.start); len(recent[route]) == repeatsToWarn {
			report(severityWarn, "request.repeated", "is one of many requests like it within %v", repeatsWithin)
		}
		bytes += one.encoded
	}
	body := fmt.Sprintf("%d requests, %d kB, %d findings", len(requests), bytes/1000, len(findings))
	totals := map[string]any{"requests": len(requests), "bytes": bytes}
	return append(findings, finding{time.Now(), severityInfo, "requests.summary", body, totals})
}

func (recent analyser) forget(before time.Time) {
	for route, times := range recent {
		if recent[route] = slices.DeleteFunc(times, before.After); len(recent[route]) == 0 {
			delete(recent, route)
		}
	}
}

// withoutSecrets drops the parts of a URL that often hold tokens: the login, the query and the fragment.
func withoutSecrets(text string) string {
	parsed, err := url.Parse(text)
	if err != nil {
		return "(invalid URL)"
	}
	return parsed.Scheme + "://" + parsed.Host + parsed.EscapedPath()
}

func isText(contentType string) bool {
	return strings.HasPrefix(contentType, "text/") || strings.HasSuffix(contentType, "json")
}
