package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
	"runtime"
)

func main() {
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "first go ", runtime.Version()) })
	log.Fatal(http.ListenAndServe(":"+os.Getenv("PORT"), nil))
}
