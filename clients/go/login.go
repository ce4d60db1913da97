package quorate

import (
	"context"
	"time"

	"quorate.invalid/quorate/internal/pb"
)

// placeholderToken is sent while authentication is off. Once it is on, members reject this token, and the client logs
// in. Without a token, they would take the client for the user in its certificate.
const placeholderToken = "none"

// logIn exchanges the password for a token.
func (c *Client) logIn() (string, error) {
	request := &pb.LoginRequest{User: c.config.Username, Password: c.config.Password}

	// Checking a password is slow on purpose, and members count the failures, so a login is hedged late.
	p := plan{isLogin: true, patience: time.Second}
	login, err := call(context.Background(), c, p, func(ctx context.Context, m *member) (*pb.LoginResponse, error) {
		return pb.NewAuthClient(m).Login(ctx, request)
	})

	if failedWith(err, "auth_disabled") {
		return placeholderToken, nil
	}
	return login.GetToken(), err
}
