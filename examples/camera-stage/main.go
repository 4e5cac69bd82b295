//go:build wasip1

// A camera stage: it scales the centre of an RGB frame down to a classifier's input, and reports the best class.
//
// Arguments: MODEL WIDTH HEIGHT SIDE [THRESHOLD]. The model takes bytes of the shape [1, SIDE, SIDE, 3].
package main

import (
	"math"
	"os"
	"slices"
	"strconv"
	"syscall"
	"unsafe"
)

var (
	width, height, side int
	threshold           float64
	context             uint32
	frame, picture      []byte
	shape               []uint32
	runs                []run
	scores              = make([]float32, 1<<15)
)

// A reactor's main is never called: the host runs init once, then calls the export for each frame.
func main() {}

func init() {
	if len(os.Args) < 5 {
		fail("arguments: MODEL WIDTH HEIGHT SIDE [THRESHOLD]")
	}
	width, height, side = int(number(2)), int(number(3)), int(number(4))
	if len(os.Args) > 5 {
		threshold = number(5)
	}
	frame, picture = make([]byte, width*height*3), make([]byte, side*side*3)
	shape = []uint32{1, uint32(side), uint32(side), 3}
	runs = planRuns()
	var graph uint32
	if loadByName(os.Args[1], &graph) != 0 || initExecutionContext(graph, &context) != 0 {
		fail("the model " + os.Args[1] + " is not granted")
	}
}

func number(place int) float64 {
	value, err := strconv.ParseFloat(os.Args[place], 64)
	if err != nil {
		fail(err.Error())
	}
	return value
}

func fail(cause string) {
	println(cause)
	os.Exit(2)
}

//go:wasmexport process_frame
func processFrame(size uint32) uint32 {
	if read, _ := syscall.Read(0, frame); read != len(frame) || read != int(size) {
		println("a frame has", size, "bytes, not WIDTH * HEIGHT * 3")
		return 1
	}
	scale()
	input := tensor{
		dimensions: address(shape), rank: uint32(len(shape)),
		elementType: typeU8, data: address(picture), size: uint32(len(picture)),
	}
	var bytes uint32
	if setInput(context, 0, &input) != 0 || compute(context) != 0 ||
		getOutput(context, 0, unsafe.Pointer(&scores[0]), uint32(4*len(scores)), &bytes) != 0 {
		return 1 // the host logs the cause
	}
	class, probability := best(scores[:bytes/4])
	if probability >= threshold {
		line := `{"class":` + strconv.Itoa(class) + `,"probability":` + strconv.FormatFloat(probability, 'f', 4, 64) + "}"
		if _, err := syscall.Write(1, []byte(line)); err != nil {
			return 1
		}
	}
	return 0
}

// A run is a stretch of a row whose pixels are neighbours in both the frame and the picture. It counts bytes.
type run struct{ from, to, size int }

// planRuns returns the runs of a row. In WebAssembly, copying them is far quicker than a loop over pixels.
func planRuns() (planned []run) {
	square := min(width, height)
	for x := range side {
		from := 3 * (x * square / side)
		if last := len(planned) - 1; last >= 0 && planned[last].from+planned[last].size == from {
			planned[last].size += 3
		} else {
			planned = append(planned, run{from, 3 * x, 3})
		}
	}
	return planned
}

// scale fills the picture with the nearest pixels of the frame's central square.
func scale() {
	square := min(width, height)
	left, top := (width-square)/2, (height-square)/2
	for y := range side {
		source := frame[3*((top+y*square/side)*width+left):]
		target := picture[3*y*side:]
		for _, one := range runs {
			copy(target[one.to:], source[one.from:one.from+one.size])
		}
	}
}

// best returns the index of the highest logit, and its softmax probability.
func best(logits []float32) (int, float64) {
	highest, sum := slices.Max(logits), 0.0
	for _, logit := range logits {
		sum += math.Exp(float64(logit - highest))
	}
	return slices.Index(logits, highest), 1 / sum
}
