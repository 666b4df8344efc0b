package rehearse

import "testing"

func TestAReportHasNoSecretOfTheURL(t *testing.T) {
	for url, want := range map[string]string{
		"https://anna:s3cret@example.com:8443/a%2Fb?token=s3cret#s3cret": "https://example.com:8443/a%2Fb",
		"anna:s3cret@example.com/?token=s3cret":                          "example.com/",
		"http://192.168.42.42/":                                          "http://192.168.42.42/",
	} {
		if got := redact(url); got != want {
			t.Errorf("%s is shown as %s, want %s", url, got, want)
		}
	}
}
