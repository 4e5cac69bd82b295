module example.com/camera-stage

go 1.27
