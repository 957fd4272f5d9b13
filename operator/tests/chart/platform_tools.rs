//! What Argo CD, Flux, OpenShift and several releases need from the chart.
