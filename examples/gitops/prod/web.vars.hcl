count    = 2
greeting = "Hello from production"
