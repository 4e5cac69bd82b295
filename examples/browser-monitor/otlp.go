package main

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
)

type object = map[string]any

var severityTexts = map[int]string{severityInfo: "INFO", severityWarn: "WARN", severityError: "ERROR"}

// encode returns an ExportLogsServiceRequest in OTLP's JSON encoding, where 64-bit integers are strings.
func encode(resource map[string]any, findings []finding) ([]byte, error) {
	var records []object
	for _, one := range findings {
		records = append(records, object{
			"timeUnixNano":   strconv.FormatInt(one.time.UnixNano(), 10),
			"severityNumber": one.severity,
			"severityText":   severityTexts[one.severity],
			"eventName":      one.event,
			"body":           object{"stringValue": one.body},
			"attributes":     keyValues(one.attributes),
		})
	}
	return json.Marshal(object{"resourceLogs": []object{{
		"resource":  object{"attributes": keyValues(resource)},
		"scopeLogs": []object{{"scope": object{"name": "browser-monitor"}, "logRecords": records}},
	}}})
}

func keyValues(attributes map[string]any) []object {
	var pairs []object
	for _, key := range slices.Sorted(maps.Keys(attributes)) {
		value := object{"stringValue": attributes[key]}
		if number, isInt := attributes[key].(int); isInt {
			value = object{"intValue": strconv.Itoa(number)}
		}
		pairs = append(pairs, object{"key": key, "value": value})
	}
	return pairs
}
