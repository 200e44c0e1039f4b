// Command receiver serves go-playground/webhooks and go-github. test_parsers.py describes the output.
// With arguments, it reports statuses instead.
package main

import (
	"fmt"
	"log"
	"net/http"
	"os"

	"github.com/go-playground/webhooks/v6/gitea"
	"github.com/go-playground/webhooks/v6/github"
	"github.com/go-playground/webhooks/v6/gitlab"
	gogithub "github.com/google/go-github/v94/github"
)

func main() {
	if len(os.Args) > 1 {
		statuses(os.Args[1], os.Args[2], os.Args[3])
		return
	}
	secret := os.Getenv("SECRET")
	events := must(os.OpenFile(os.Getenv("EVENTS"), os.O_APPEND|os.O_WRONLY, 0))
	serve := func(path string, parse func(*http.Request) (any, error)) {
		http.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			payload, err := parse(r)
			if err != nil {
				http.Error(w, err.Error(), http.StatusBadRequest)
			} else if line := fields(payload); line != nil {
				must(fmt.Fprintln(events, line...))
			}
		})
	}
	serve("/playground/github", func(r *http.Request) (any, error) {
		hook := must(github.New(github.Options.Secret(secret)))
		return hook.Parse(r, github.PushEvent, github.CreateEvent, github.DeleteEvent, github.PingEvent)
	})
	serve("/playground/gitea", func(r *http.Request) (any, error) {
		hook := must(gitea.New(gitea.Options.Secret(secret)))
		return hook.Parse(r, gitea.PushEvent, gitea.CreateEvent, gitea.DeleteEvent)
	})
	serve("/playground/gitlab", func(r *http.Request) (any, error) {
		hook := must(gitlab.New(gitlab.Options.Secret(secret)))
		return hook.Parse(r, gitlab.PushEvents, gitlab.TagEvents)
	})
	serve("/go-github", func(r *http.Request) (any, error) {
		body, err := gogithub.ValidatePayload(r, []byte(secret))
		if err != nil {
			return nil, err
		}
		return gogithub.ParseWebHook(gogithub.WebHookType(r), body)
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}

// fields returns the values to record for a parsed payload, or nil for a ping.
func fields(payload any) []any {
	switch p := payload.(type) {
	case github.PushPayload:
		return []any{"push", p.Repository.FullName, p.Ref, p.After, p.HeadCommit.ID}
	case github.CreatePayload:
		return []any{"create", p.Repository.FullName, p.RefType, p.Ref}
	case github.DeletePayload:
		return []any{"delete", p.Repository.FullName, p.RefType, p.Ref}
	case gitea.PushPayload:
		if p.HeadCommit == nil {
			return []any{"push", p.Repo.FullName, p.Ref, p.After}
		}
		return []any{"push", p.Repo.FullName, p.Ref, p.After, p.HeadCommit.ID}
	case gitea.CreatePayload:
		return []any{"create", p.Repo.FullName, p.RefType, p.Ref}
	case gitea.DeletePayload:
		return []any{"delete", p.Repo.FullName, p.RefType, p.Ref}
	case gitlab.PushEventPayload:
		return []any{"push", p.Project.PathWithNamespace, p.Ref, p.After, p.CheckoutSHA}
	case gitlab.TagEventPayload:
		return []any{"push", p.Project.PathWithNamespace, p.Ref, p.After, p.CheckoutSHA}
	case *gogithub.PushEvent:
		return []any{"push", p.GetRepo().GetFullName(), p.GetRef(), p.GetAfter(), p.GetHeadCommit().GetID()}
	case *gogithub.CreateEvent:
		return []any{"create", p.GetRepo().GetFullName(), p.GetRefType(), p.GetRef()}
	case *gogithub.DeleteEvent:
		return []any{"delete", p.GetRepo().GetFullName(), p.GetRefType(), p.GetRef()}
	default:
		return nil
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
