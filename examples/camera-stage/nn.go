//go:build wasip1

package main

import (
	"structs"
	"unsafe"
)

// The functions of wasi-nn. Each returns 0 or an error number.

//go:wasmimport wasi_ephemeral_nn load_by_name
func loadByName(name string, graph *uint32) uint32

//go:wasmimport wasi_ephemeral_nn init_execution_context
func initExecutionContext(graph uint32, context *uint32) uint32

//go:wasmimport wasi_ephemeral_nn set_input
func setInput(context, index uint32, input *tensor) uint32

//go:wasmimport wasi_ephemeral_nn compute
func compute(context uint32) uint32

//go:wasmimport wasi_ephemeral_nn get_output
func getOutput(context, index uint32, buffer unsafe.Pointer, room uint32, size *uint32) uint32

const typeU8 = 3

// tensor is wasi-nn's record. It holds 32-bit addresses, which do not keep their targets alive.
type tensor struct {
	_                structs.HostLayout
	dimensions, rank uint32
	elementType      uint8
	data, size       uint32
}

func address[T any](values []T) uint32 {
	return uint32(uintptr(unsafe.Pointer(unsafe.SliceData(values))))
}
