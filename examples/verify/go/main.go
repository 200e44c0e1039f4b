// Verifies webhooks with the Standard Webhooks library. Usage: WEBHOOK_SECRET=whsec_... go run . PORT
package main

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"os"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
)

const bodyBytesMax = 5 * 1024 * 1024

// receive returns the status of the response.
func receive(webhook *standardwebhooks.Webhook, body []byte, headers http.Header) int {
	if err := webhook.Verify(body, headers); err != nil {
		return http.StatusUnauthorized
	}
	// A real receiver stores the id and queues the work here.
	fmt.Println("verified", headers.Get("webhook-id"))
	return http.StatusAccepted
}

func main() {
	if len(os.Args) != 2 || os.Getenv("WEBHOOK_SECRET") == "" {
		log.Fatal("usage: WEBHOOK_SECRET=whsec_... verify PORT")
	}
	webhook, err := standardwebhooks.NewWebhook(os.Getenv("WEBHOOK_SECRET"))
	if err != nil {
		log.Fatal(err)
	}
	http.HandleFunc("/", func(response http.ResponseWriter, request *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(response, request.Body, bodyBytesMax))
		if err != nil {
			response.WriteHeader(http.StatusRequestEntityTooLarge)
			return
		}
		response.WriteHeader(receive(webhook, body, request.Header))
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Args[1], nil))
}
