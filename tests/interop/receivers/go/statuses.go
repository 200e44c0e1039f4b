package main

import (
	"context"
	"fmt"
	"log"
	"os"

	gogithub "github.com/google/go-github/v94/github"
)

// statuses creates and reads commit statuses. test_statuses.py describes the input and output.
func statuses(owner, name, sha string) {
	ctx, api := context.Background(), os.Getenv("API")
	client := must(gogithub.NewClient(gogithub.WithAuthToken(os.Getenv("TOKEN")), gogithub.WithEnterpriseURLs(api, api)))
	result(client.Users.Get(ctx, ""))
	fmt.Println(result(client.Repositories.Get(ctx, owner, name)).GetName())
	for _, state := range []string{"pending", "success"} {
		status := gogithub.RepoStatus{
			State:       &state,
			Context:     new("ci/test"),
			Description: new("<b>caf\u00e9"),
			TargetURL:   new("https://ci.example.com/1"),
		}
		fmt.Println(result(client.Repositories.CreateStatus(ctx, owner, name, sha, status)).GetState())
	}
	for _, status := range result(client.Repositories.ListStatuses(ctx, owner, name, sha, nil)) {
		if status.GetCreatedAt().IsZero() || status.GetCreator().GetLogin() == "" {
			log.Fatal("incomplete status: ", status)
		}
		fmt.Println(status.GetState(), status.GetContext(), status.GetDescription(), status.GetTargetURL())
	}
	fmt.Println(result(client.Repositories.GetCombinedStatus(ctx, owner, name, sha, nil)).GetState())
}

func result[T any](value T, _ *gogithub.Response, err error) T {
	return must(value, err)
}
