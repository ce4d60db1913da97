package quorate

import (
	"context"
	"strings"

	"quorate.invalid/quorate/internal/pb"
)

// placeholderToken is sent while authentication is off. Once it is on, members reject this token, and the client logs
// in. Without a token, they would take the client for the user in its certificate.
const placeholderToken = "none"

// newToken returns the first token, or the replacement for one that the cluster has rejected.
func (c *Client) newToken() (string, error) {
	if c.config.Username == "" {
		return checkToken(strings.TrimSpace(c.secret.reload()))
	}

	// The file may get its new password before the cluster does, so the old one is used for as long as it works.
	password := c.secret.get()
	token, err := c.logIn(password)
	if failedWith(err, ReasonLoginFailed) && c.secret.reload() != password {
		return c.logIn(c.secret.get())
	}
	return token, err
}

// checkToken rejects a token that gRPC cannot send, which would look like a broken connection.
func checkToken(token string) (string, error) {
	if token == "" || !isPrintable(token) {
		return "", errInvalid("a token must be printable ASCII without spaces")
	}
	return token, nil
}

// logIn exchanges the password for a token.
func (c *Client) logIn(password string) (string, error) {
	request := &pb.LoginRequest{User: c.config.Username, Password: password}
	login, err := c.call(context.Background(), plan{lane: loginLane}, func(ctx context.Context, m *member) (*pb.LoginResponse, error) {
		return pb.NewAuthClient(m).Login(ctx, request)
	})

	if failedWith(err, "auth_disabled") {
		return placeholderToken, nil
	}
	return login.GetToken(), err
}
