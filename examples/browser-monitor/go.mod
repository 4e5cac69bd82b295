module example.com/browser-monitor

go 1.27
