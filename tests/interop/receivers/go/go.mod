module surehook/interop

go 1.23.0

require (
	github.com/go-playground/webhooks/v6 v6.4.0
	github.com/google/go-github/v74 v74.0.0
)

require github.com/google/go-querystring v1.2.0 // indirect
