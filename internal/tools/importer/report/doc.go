// Package report keeps the verdict on each line of an imported file: taken over, changed or left out, and why. It also works out
// which verdicts the user must accept, and removes secrets from the report.
package report
