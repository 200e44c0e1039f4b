module surehook/interop

go 1.27

require (
	github.com/go-playground/webhooks/v6 v6.4.0
	github.com/google/go-github/v94 v94.0.0
)

require (
	github.com/google/go-querystring v1.2.0 // indirect
	golang.org/x/oauth2 v0.38.0 // indirect
)
